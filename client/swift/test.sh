#!/usr/bin/env bash
# Runs the Swift SDK's tests, guide and example on Linux, against a real chatd. Arguments go to `swift test`.
# CHAT_FFI_LIBRARY and CHATD name the builds to use, which are those in target/debug by default.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
here=$root/client/swift
debian=$root/target/tools/swift-trixie
packages=(swiftlang swiftlang-dev libc6-dev libstdc++-14-dev lld git ca-certificates)
CHAT_FFI_LIBRARY=$(realpath -e "${CHAT_FFI_LIBRARY:-$root/target/debug/libchat_ffi.so}")
CHATD=$(realpath -e "${CHATD:-$root/target/debug/chatd}")
export CHAT_FFI_LIBRARY CHATD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Prints the code block of the guide that follows the line that ends with this file name.
guide_file() {
	awk -v name="\`$1\`:\$" '$0 ~ name { found = 1 } found && /^```/ { if (inside++) exit; next } inside' "$root/docs/apps/swift.md"
}

flags=(--package-path "$work/hello")
if command -v swift >/dev/null; then
	swift=(swift)
	if command -v ld.lld >/dev/null; then flags+=(-Xswiftc -use-ld=lld); fi
elif ((EUID == 0)) && { [[ -e $debian/ready ]] || command -v debootstrap >/dev/null; }; then
	# The mounts are in a private namespace, so they end with the command.
	# shellcheck disable=SC2016
	enter=(unshare --mount --propagation private bash -ec '
		mount -t proc proc "$0/proc"
		mount --rbind /dev "$0/dev"
		mount -t tmpfs tmpfs "$0/tmp"
		mkdir -p "$0$1"
		mount --bind "$1" "$0$1"
		HOME=/root TMPDIR=/tmp exec chroot "$0" "${@:2}"' "$debian" "$work")
	if [[ ! -e $debian/ready ]]; then
		echo "Installing Debian 13 with Swift in $debian."
		rm -rf --one-file-system "$debian"
		mkdir -p "$debian"
		unshare --mount --propagation private debootstrap --variant=minbase trixie "$debian"
		DEBIAN_FRONTEND=noninteractive "${enter[@]}" apt-get install --update --yes --no-install-recommends "${packages[@]}"
		"${enter[@]}" apt-get clean
		touch "$debian/ready"
	fi
	swift=("${enter[@]}" swift)
	flags+=(-Xswiftc -use-ld=lld)
else
	echo "Swift 6 is missing. On Debian 13, run: sudo apt-get install ${packages[*]}" >&2
	exit 1
fi

[[ -x $root/web/node_modules/.bin/tsx ]] || npm ci --prefix "$root/web"
"$here/package.sh"

# The example and the tests join the guide's project, so that the bindings are compiled once.
mkdir -p "$work/hello/Sources/Hello"
cp -R "$root/target/swift/chatd-swift" "$work"
cp -R "$here/Example" "$here/Tests" "$work/hello"
for file in Package.swift Sources/Hello/main.swift; do
	guide_file "$file" >"$work/hello/$file"
done
cat >>"$work/hello/Package.swift" <<'END'
package.targets += [
    .executableTarget(name: "Example", dependencies: package.targets[0].dependencies, path: "Example"),
    .testTarget(name: "Tests", dependencies: package.targets[0].dependencies, path: "Tests"),
]
END
"${swift[@]}" build "${flags[@]}" --build-tests -debug-info-format none
TMPDIR=$work "$root/web/node_modules/.bin/tsx" "$here/with-server.mts" timeout 300 "${swift[@]}" test "${flags[@]}" --skip-build "$@"
