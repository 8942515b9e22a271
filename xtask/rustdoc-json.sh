#!/usr/bin/env bash
# A RUSTDOC that writes JSON. Only rustdoc gets the unstable options, so no dependency is rebuilt for them.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Zunstable-options --output-format=json \
	--document-private-items --document-hidden-items --cap-lints=allow
