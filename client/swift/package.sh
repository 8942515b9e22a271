#!/usr/bin/env bash
# Assembles the Swift package for Linux in target/swift/chatd-swift.
# It builds the native library, unless CHAT_FFI_LIBRARY names one.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
package=$root/target/swift/chatd-swift
library=${CHAT_FFI_LIBRARY:-}
if [[ -z $library ]]; then
	(cd "$root" && cargo build --locked --release --package chat-ffi --target-dir target)
	library=$root/target/release/libchat_ffi.so
fi
rm -rf "$package"
"$root/client/swift/sources.sh" "$library" "$package"
install -D "$library" "$package/lib/libchat_ffi.so"
echo "The package is in $package."
