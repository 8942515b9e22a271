//! Compiles code that was written against a release, so that a break of the stable Rust API fails the build.
//!
//! `api.rs` has a struct literal or an exhaustive match for each public type of the seven stable crates. It
//! also pins the types of fields, constants and functions, which cargo-semver-checks does not compare.
//! `cargo xtask fixtures api` writes that table for another release. An error here means that the change must become
//! an addition: see `docs/decisions/0060-released-rust-types-are-frozen.md`.

#![allow(dead_code, deprecated, reason = "the code is compiled, and never run")]
#![allow(
    unused_imports,
    elided_lifetimes_in_paths,
    unused_qualifications,
    clippy::all,
    reason = "the table is generated"
)]

#[path = "../../fixtures/9f094fe6/program.rs"]
mod program;

use std::{
    error::Error,
    fmt::{Debug, Display},
    hash::Hash,
    str::FromStr,
};

use serde::Serialize;

fn any<T>() -> T {
    unreachable!("the code is never run")
}

/// Builds a struct from all of its fields.
macro_rules! literal {
    ($path:path { $($field:tt $(: $type:ty)?),* }) => {
        const _: fn() = || {
            use $path as T;
            let _value = T { $($field: any $(::<$type>)? ()),* };
        };
    };
}

/// Builds each variant of an enum, and matches them all. Only a non-exhaustive enum has the wildcard.
macro_rules! arms {
    ($path:path { $($variant:ident { $($field:tt $(: $type:ty)?),* })* } $($wildcard:pat)?) => {
        const _: fn() = || {
            use $path as T;
            for value in [$(T::$variant { $($field: any $(::<$type>)? ()),* }),*] {
                match value { $(T::$variant { .. } => {})* $($wildcard => {})? }
            }
        };
    };
}

/// Calls a function of a type or a module with arguments and a result of these types.
macro_rules! call {
    ($path:path, $method:ident($($argument:ty),*) $($await:ident)? -> $result:ty) => {
        const _: () = {
            async fn call() {
                use $path as T;
                let _result: $result = T::$method($(any::<$argument>()),*)$(.$await)?;
            }
        };
    };
}

/// Reads a constant of a type or a module.
macro_rules! constant {
    ($path:path, $name:ident: $type:ty) => {
        const _: fn() = || {
            use $path as T;
            let _value: $type = T::$name;
        };
    };
}

/// Requires traits of a type.
macro_rules! implements {
    ($path:path, $($traits:tt)*) => {
        const _: fn() = || {
            fn require<T: $($traits)*>() {}
            require::<$path>();
        };
    };
}

include!("../../fixtures/9f094fe6/api.rs");
include!("../../fixtures/89dee699/api.rs");

#[test]
fn the_stable_descriptors_keep_their_file_name() {
    // A descriptor set starts with its first file, whose first field is the name.
    let start = &chat_wire::frame::DESCRIPTORS[..20];
    assert!(start.windows(12).any(|it| it == b"\n\nchat.proto"));
}
