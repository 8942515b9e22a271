//! Compiles code that was written against a release up to 0.1.5, so that a break of the stable Rust API fails the build.
//!
//! `api.rs` has a struct literal or an exhaustive match for each public type of the stable crates. It
//! also pins the types of fields, constants and functions, which cargo-semver-checks does not compare.
//! An error here means that the change must become an addition: see `docs/decisions/0060-released-rust-types-are-frozen.md`.
//!
//! A table omits the lines of earlier tables. `client/app/tests/app/stored.rs` compiles that of `chat-app`.

#![allow(dead_code, deprecated, reason = "the code is compiled, and never run")]
#![allow(
    unused_imports,
    elided_lifetimes_in_paths,
    unused_qualifications,
    clippy::all,
    reason = "the table is generated"
)]

#[macro_use]
mod macros;
#[path = "../../fixtures/9f094fe6/program.rs"]
mod program;

use std::{
    error::Error,
    fmt::{Debug, Display},
    hash::Hash,
    str::FromStr,
};

use serde::Serialize;

use macros::any;

include!("../../fixtures/9f094fe6/api.rs");
include!("../../fixtures/89dee699/api.rs");
include!("../../fixtures/c17f8750/api.rs");

#[test]
fn the_stable_descriptors_keep_their_file_name() {
    // A descriptor set starts with its first file, whose first field is the name.
    let start = &chat_wire::frame::DESCRIPTORS[..20];
    assert!(start.windows(12).any(|it| it == b"\n\nchat.proto"));
}
