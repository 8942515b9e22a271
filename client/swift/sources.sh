#!/usr/bin/env bash
# Usage: sources.sh LIBRARY FOLDER [RUST_TARGET...]
# Writes the Swift package for a build of chat-ffi into a new folder. package.sh and apple.sh add the native library.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
package=$2
bindings=$package/Sources/Chatd/Chatd.swift

# Replaces a pattern in the bindings, and fails unless exactly this many lines match it.
replace() {
	local count=$1 pattern=$2 replacement=$3
	if [[ $(grep -c "$pattern" "$bindings") != "$count" ]]; then
		echo "The bindings do not have $count lines that match '$pattern'. Adapt $0 to this version of UniFFI." >&2
		exit 1
	fi
	sed "s/$pattern/$replacement/" "$bindings" >"$bindings.new"
	mv "$bindings.new" "$bindings"
}

mkdir -p "$package/Sources/ChatdFFI/include"
cp -R "$here/Package.swift" "$here/Sources" "$here/../ffi/NOTICE" "$package"
(folder=$(cd "$package" && pwd) && cd "$here" && cargo xtask licenses chat-ffi "$folder" "${@:3}")
"$here/../ffi/bindings.sh" swift "$1" "$package/Sources/Chatd"
mv "$package/Sources/Chatd/ChatdFFI.h" "$package/Sources/ChatdFFI/include"

if grep 'try! *await' "$bindings" >&2; then
	echo "Every exported async function must return a Result, because Swift throws when it is cancelled." >&2
	exit 1
fi

# UniFFI ignores the cancellation of a task. Each call passes on its own cancel function, because the layout of a Rust
# future depends on its result type. See Cancellation.swift.
calls=$(grep -c 'await uniffiRustCallAsync(' "$bindings")
replace "$calls" 'freeFunc: \(ffi_[a-z_]*_rust_future\)_free_\([a-z0-9_]*\),$' '& cancelFunc: { future in \1_cancel_\2(future) },'
replace 1 'freeFunc: (UInt64) -> (),$' '& cancelFunc: @escaping @Sendable (UInt64) -> (),'
replace 1 'pollResult = await withUnsafeContinuation {$' 'pollResult = await pollOrCancel(rustFuture, cancel: cancelFunc) {'
replace 1 'fatalError("Cancellation not supported yet")$' 'throw CancellationError()'
