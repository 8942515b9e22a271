#!/usr/bin/env bash
# Writes dev.chat:chatd-jvm, with this machine's native library, into the Maven repository target/kotlin/repository.
# It builds that library unless CHAT_FFI_LIBRARY names one.
set -euo pipefail
# shellcheck source=client/kotlin/common.sh
source "$(dirname "$0")/common.sh"

if [[ -z ${CHAT_FFI_LIBRARY:-} ]]; then
	(cd "$root" && cargo build --locked --release --package chat-ffi --target-dir target)
	CHAT_FFI_LIBRARY=$root/target/release/$library_name
fi
generate_bindings "$CHAT_FFI_LIBRARY"
unpack_work_manager
maven enforcer:enforce kotlin:compile@sdk
publish_jar "$CHAT_FFI_LIBRARY"
echo "dev.chat:chatd-jvm:$version is in $repository."
