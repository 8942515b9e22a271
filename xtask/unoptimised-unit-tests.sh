#!/bin/sh
# A RUSTC_WRAPPER that compiles the unit tests of a library without optimisation.
#
# The root Cargo.toml optimises some libraries for the tests that use them, and a profile cannot exempt
# their own unit tests. Optimising those takes longer than it saves when they run.
case " $* " in
*"/src/lib.rs "*" --test "*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
