//! `cargo xtask semver`: compares the stable crates with the previous release, with cargo-semver-checks.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::{
    native, released, root,
    steps::{cargo, exit_code, must_pass, step, target},
};

/// This version reads the rustdoc JSON of the pinned toolchain.
const CARGO_SEMVER_CHECKS: &str = "0.52.0";
const STABLE_CRATES: [&str; 8] = [
    "chat-wire",
    "chat-admin",
    "chat-client",
    "chat-app",
    "chat-e2ee",
    "chat-voice",
    "logstore-types",
    "logstore",
];

pub(crate) fn run() -> Result<ExitCode> {
    let program = native::from_cargo("cargo-semver-checks", CARGO_SEMVER_CHECKS)?
        .context("cargo-semver-checks cannot be installed")?;
    let baselines = describe(&released::export(released::PREVIOUS)?, released::PREVIOUS)?;
    let currents = describe(root(), "current")?;
    let mut is_compatible = true;
    for ((name, baseline), current) in STABLE_CRATES.iter().zip(baselines).zip(currents) {
        let mut old: Value = serde_json::from_slice(&fs::read(&baseline)?)?;
        let new: Value = serde_json::from_slice(&fs::read(&current)?)?;
        let old_root = old["root"].to_string();
        remove_moved_items(
            &mut old["index"],
            &old_root,
            &new["index"],
            &new["root"].to_string(),
        );
        let baseline = baseline.with_extension("unmoved.json");
        fs::write(&baseline, old.to_string())?;
        let mut check = Command::new(&program);
        // No version number permits a break.
        check.args(["semver-checks", "--release-type=minor"]);
        check.arg("--baseline-rustdoc").arg(baseline);
        is_compatible &= step(name, check.arg("--current-rustdoc").arg(current))?;
    }
    Ok(exit_code(is_compatible))
}

/// Returns files with the rustdoc JSON of the stable crates in `sources`.
fn describe(sources: &Path, label: &str) -> Result<Vec<PathBuf>> {
    // In one directory, cargo would confuse two trees that have the same version.
    let folder = target().join("semver").join(label);
    let mut doc = cargo(&["doc", "--locked", "--lib", "--no-deps", "--all-features"]);
    doc.args(STABLE_CRATES.map(|name| format!("--package={name}")));
    doc.env("RUSTDOC", root().join("xtask/rustdoc-json.sh"));
    doc.current_dir(sources).arg("--target-dir").arg(&folder);
    must_pass(&format!("rustdoc of {label}"), &mut doc)?;
    let file = |name: &str| folder.join(format!("doc/{}.json", name.replace('-', "_")));
    Ok(STABLE_CRATES.map(file).into())
}

/// Removes the items of an old module that the new module re-exports from another crate, because
/// cargo-semver-checks would report them as deleted. `tests/tests/old_data/programs.rs` covers them.
fn remove_moved_items(old: &mut Value, old_module: &str, new: &Value, new_module: &str) {
    let items = |index: &Value, module: &str| {
        index[module]["inner"]["module"]["items"]
            .as_array()
            .cloned()
            .unwrap_or_default()
    };
    let (mut kept, new_items) = (items(old, old_module), items(new, new_module));
    kept.retain(|old_id| {
        let old_id = old_id.to_string();
        let name = old[&old_id]["name"].clone();
        for item in new_items.iter().map(|id| &new[id.to_string()]) {
            let import = &item["inner"]["use"];
            if name.is_string()
                && import["name"] == name
                && item["visibility"] == "public"
                && new[import["id"].to_string()].is_null()
            {
                return false;
            }
            if item["name"] == name && old[&old_id]["inner"]["module"].is_object() {
                remove_moved_items(old, &old_id, new, &item["id"].to_string());
            }
        }
        true
    });
    old[old_module]["inner"]["module"]["items"] = kept.into();
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_public_reexport_from_another_crate_is_exempt() {
        let module = |items: &[u32]| json!({"inner": {"module": {"items": items}}});
        for (visibility, id, kept) in [
            ("public", 9, &[][..]),
            ("crate", 9, &[1][..]),
            ("public", 2, &[1][..]),
        ] {
            let mut old = json!({"0": module(&[1]), "1": {"name": "Id"}});
            let import =
                json!({"visibility": visibility, "inner": {"use": {"name": "Id", "id": id}}});
            let new = json!({"0": module(&[1]), "1": import, "2": {"name": "Id"}});
            remove_moved_items(&mut old, "0", &new, "0");
            assert_eq!(old["0"], module(kept), "{visibility} {id}");
        }
    }
}
