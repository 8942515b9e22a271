#!/usr/bin/env bash
# Usage: bindings.sh kotlin|swift LIBRARY FOLDER
# Writes the bindings of a build of chat-ffi into a folder. The first call builds their generator.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
version=$(sed -n 's/^uniffi = { version = "=\([^"]*\)".*/\1/p' "$root/Cargo.toml")
tools=$root/target/tools/uniffi-$version
if [[ ! -x $tools/bin/uniffi-bindgen ]]; then
	env -u CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false cargo install uniffi --version "$version" --locked --debug --quiet \
		--features cli --bin uniffi-bindgen --root "$tools"
fi
library=$(realpath "$2")
mkdir -p "$3"
folder=$(realpath "$3")
cd "$root"
"$tools/bin/uniffi-bindgen" generate --no-format --metadata-no-deps --language "$1" --config "client/$1/uniffi.toml" --out-dir "$folder" "$library"
