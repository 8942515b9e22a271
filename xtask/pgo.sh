#!/usr/bin/env bash
# Builds chatd with profile-guided optimisation (PGO), in place of the ordinary build. `cargo xtask image --pgo` calls it.
# Usage: xtask/pgo.sh PROFILE FOLDER, after `bench` and `chatctl` were built with that Cargo profile.
# FOLDER gets the instrumented program and its counters.
set -euo pipefail
profile=$1 folder=$(realpath -m "$2") target=${CARGO_TARGET_DIR:-target}
host=$(rustc --print host-tuple)
PATH=$(rustc --print sysroot)/lib/rustlib/$host/bin:$PATH
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
if [[ $(llvm-profdata --version 2>&1) != *"version $llvm."* ]]; then
	echo "llvm-profdata $llvm is missing: run rustup component add llvm-tools" >&2
	exit 1
fi

# An explicit target keeps the flags away from build scripts and macros.
build() {
	RUSTFLAGS="${RUSTFLAGS:-} $* -Cllvm-args=-disable-vp" cargo build --locked --profile "$profile" --package chatd --target "$host"
}

rm -rf "$folder/raw"
mkdir -p "$folder"
# The benchmarks kill their nodes. With %c the counters live in a mapped file, which rules out value profiling.
build "-Cprofile-generate=$folder/raw%c" -Cllvm-args=-runtime-counter-relocation
cp "$target/$host/$profile/chatd" "$target/$profile"/{bench,chatctl} "$folder"

# Code that no load reaches is optimised for size. These cover replication, merges, QUIC, the server API and search.
"$folder/bench" mixed --nodes 3 --population 5k --online 200 --stored 30k --rate 300 --seconds 3 --shards 8 --set shards.memory_bytes=4Mi
"$folder/bench" connections --sessions 1k --rate 500 --seconds 3
"$folder/bench" import --messages 20k
"$folder/bench" search --inbox 5k --channel 10k

llvm-profdata merge --output "$folder/chatd.profdata" "$folder/raw"
build "-Cprofile-use=$folder/chatd.profdata"
# Cargo links this name to its own copy, which must stay as it is.
cp --remove-destination "$target/$host/$profile/chatd" "$target/$profile/chatd"
