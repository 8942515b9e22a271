#!/usr/bin/env bash
# Writes the AAR dev.chat:chatd-android into the Maven repository target/kotlin/repository, and copies it with its POM
# and its sources to target/publish. It installs its Rust targets.
set -euo pipefail
# shellcheck source=client/kotlin/common.sh
source "$(dirname "$0")/common.sh"

# The folder has this name on Apple silicon too.
tools=${ANDROID_NDK_HOME:?set it to the folder of NDK r27 or later}/toolchains/llvm/prebuilt/${platform%%-*}-x86_64/bin
api=$(sed -n 's/.*minSdkVersion="\([0-9]*\)".*/\1/p' "$sdk/aar/AndroidManifest.xml")
jni=$root/target/kotlin/jni

# Usage: build_library ABI RUST_TARGET
build_library() {
	local clang=$tools/${2/armv7/armv7a}$api-clang library=$jni/$1/libchat_ffi.so builtins alignment
	# Rust links without the compiler's runtime, which C code may need. A missing symbol must fail here and not on a phone.
	builtins=$("$clang" -print-libgcc-file-name)
	rustup target add "$2"
	env "CC_${2//-/_}=$clang" "AR_${2//-/_}=$tools/llvm-ar" \
		cargo rustc --locked --release --package chat-ffi --target "$2" --target-dir target --config "target.$2.linker='$clang'" -- \
		-C "link-arg=$builtins" -C link-arg=-Wl,--no-undefined,-soname,libchat_ffi.so,-z,max-page-size=16384,-z,common-page-size=16384
	mkdir -p "$jni/$1"
	"$tools/llvm-strip" --strip-unneeded -o "$library" "target/$2/release/libchat_ffi.so"
	alignment=$("$tools/llvm-readelf" -lW "$library" | awk '$1 == "LOAD" { print $NF }' | sort -u)
	if [[ $alignment != 0x4000 ]]; then
		echo "$library is aligned to $alignment instead of 16 KB." >&2
		exit 1
	fi
}

cd "$root"
build_library arm64-v8a aarch64-linux-android
build_library armeabi-v7a armv7-linux-androideabi
build_library x86_64 x86_64-linux-android

# The generator reads the symbol table, which the stripped copies lack.
generate_bindings target/aarch64-linux-android/release/libchat_ffi.so
unpack_work_manager
maven enforcer:enforce kotlin:compile@sdk
cp -R "$sdk/aar" "$build/aar"
mv "$jni" "$build/aar"
touch "$build/aar/R.txt"
jar --create --no-manifest --file "$build/aar/classes.jar" -C "$build/classes" .
publish chatd-android aar "$build/aar" aarch64-linux-android armv7-linux-androideabi x86_64-linux-android
mkdir -p target/publish
cp "$repository/dev/chat/chatd-android/$version"/*.{aar,pom,jar} target/publish
echo "dev.chat:chatd-android:$version is in $repository."
