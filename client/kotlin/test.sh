#!/usr/bin/env bash
# Packages the SDK, and tests the package and its guide against a real chatd. It needs JDK 25, Maven 3.10 and Node.js.
# CHAT_FFI_LIBRARY and CHATD name other builds than those in target/debug.
set -euo pipefail
# shellcheck source=client/kotlin/common.sh
source "$(dirname "$0")/common.sh"

library=${CHAT_FFI_LIBRARY:-$root/target/debug/$library_name}
export CHATD=${CHATD:-$root/target/debug/chatd} CHECKOUT=$root
if [[ ! -f $library || ! -x $CHATD ]]; then
	echo "$library or $CHATD is missing: run 'cargo build -p chat-ffi -p chatd'." >&2
	exit 1
fi
[[ -x $root/web/node_modules/.bin/tsx ]] || (cd "$root/web" && npm ci --ignore-scripts)

# These JVMs end before the optimising compiler pays off.
jvm_options=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xms512m --enable-native-access=ALL-UNNAMED)
# Maven never fetches a version twice, so the tests have their own cache, from which they remove the SDK.
cache=$root/target/tools/maven
rm -rf "$cache/dev/chat"
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# MAVEN_OPTS cannot hold a path with spaces, which the checkout may have.
mkdir -p "$cache"
ln -s "$cache" "$scratch/maven"
export MAVEN_OPTS="${MAVEN_OPTS:-} ${jvm_options[*]} -Dmaven.repo.local=$scratch/maven --add-opens=java.base/java.lang=ALL-UNNAMED"

generate_bindings "$library"
# The guide's Android code is only compiled.
mkdir "$build/guide"
(cd "$build/guide" && awk '/^```/ { file = "" } /^import android/ && !file { file = "Line" NR ".kt" } file { print >file }' "$root/docs/apps/kotlin.md")
compgen -G "$build/guide/*.kt" >/dev/null
unpack_work_manager
maven enforcer:enforce kotlin:compile@sdk kotlin:test-compile@tests dependency:build-classpath
publish_jar "$library"

# Maven may leave an escape code, which must not begin the line of a test.
echo
java "${jvm_options[@]}" "-Djava.io.tmpdir=$scratch" \
	-cp "$repository/dev/chat/chatd-jvm/$version/chatd-jvm-$version.jar:$build/test-classes:$(<"$build/classpath")" dev.chat.RunnerKt
