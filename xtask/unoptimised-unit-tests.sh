#!/usr/bin/env bash
# A RUSTC_WRAPPER that compiles the unit tests of a library without optimisation.
#
# The root Cargo.toml optimises some libraries for the tests that use them, and a profile cannot exempt
# their own unit tests. Optimising those takes longer than it saves when they run.
# It needs bash, because dash drops variables such as CARGO_BIN_EXE_chat-e2e from the environment.
case " $* " in
*"/src/lib.rs "*" --test "*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
