//! Links `chat-app` with its UniFFI exports into the native library of the Kotlin and Swift SDKs.

chat_app::uniffi_reexport_scaffolding!();
