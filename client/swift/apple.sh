#!/usr/bin/env bash
# Writes the Swift package for iOS, the simulator and macOS to target/publish/chatd-swift-VERSION.zip.
# It needs a Mac with rustup and Xcode 16 or later.
set -euo pipefail
if ! command -v xcodebuild >/dev/null; then
	echo "This needs a Mac with Xcode. On Linux, run client/swift/package.sh." >&2
	exit 1
fi
cd "$(dirname "$0")/../.."
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
work=$PWD/target/swift/apple
package=$work/chatd-swift
archive=$PWD/target/publish/chatd-swift-$version.zip
# These equal the platforms in Package.swift.
export IPHONEOS_DEPLOYMENT_TARGET=15.0 MACOSX_DEPLOYMENT_TARGET=12.0

# Builds one static library for a platform from its Rust targets.
build_platform() {
	local platform=$1 target libraries=()
	shift
	rustup target add "$@"
	for target in "$@"; do
		cargo rustc --locked --release --package chat-ffi --crate-type staticlib --target "$target" --target-dir target
		libraries+=("target/$target/release/libchat_ffi.a")
	done
	mkdir -p "$work/$platform"
	lipo -create "${libraries[@]}" -output "$work/$platform/libchat_ffi.a"
}

rm -rf "$work" "$archive"
build_platform ios aarch64-apple-ios
build_platform simulator aarch64-apple-ios-sim x86_64-apple-ios
build_platform macos aarch64-apple-darwin x86_64-apple-darwin
client/swift/sources.sh target/aarch64-apple-ios/release/libchat_ffi.a "$package" {aarch64,x86_64}-apple-{ios,darwin}
xcodebuild -create-xcframework -output "$package/ChatdCore.xcframework" \
	-library "$work/ios/libchat_ffi.a" -library "$work/simulator/libchat_ffi.a" -library "$work/macos/libchat_ffi.a"

# The check compiles a copy, because Xcode leaves files in a package.
cp -R "$package" "$work/check"
cd "$work/check"
for platform in iOS macOS; do
	xcodebuild build -quiet -scheme Chatd -destination "generic/platform=$platform" -derivedDataPath "$work/derived" \
		APPLICATION_EXTENSION_API_ONLY=YES CODE_SIGNING_ALLOWED=NO
done

cd "$work"
mkdir -p "$(dirname "$archive")"
zip -qr "$archive" chatd-swift
echo "The package is in $archive."
