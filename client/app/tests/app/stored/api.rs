//! Fails the build if the released API breaks, as `tests/tests/old_data/programs.rs` does for the other crates.

#![allow(
    dead_code,
    deprecated,
    unused_imports,
    unused_macros,
    unused_qualifications,
    clippy::all,
    reason = "the table is generated, and never run"
)]

#[macro_use]
#[path = "../../../../../tests/tests/old_data/programs/macros.rs"]
mod macros;

use macros::any;

include!("../../../../../tests/fixtures/c17f8750/app-api.rs");
