//! Lists the files of the web chat, so that `src/edge/page.rs` embeds every chunk that its build writes.

use std::{env, error::Error, fmt::Write as _, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=page");
    let names = fs::read_dir("page")?.map(|entry| entry.map(|it| it.file_name()));
    let mut names = names.collect::<Result<Vec<_>, _>>()?;
    names.sort();
    let mut list = String::from("&[");
    for name in names {
        let path = format!("/{}", name.to_string_lossy());
        let file = format!("concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/page\", {path:?})");
        writeln!(list, "({path:?}, include_bytes!({file})),")?;
    }
    fs::write(
        PathBuf::from(env::var("OUT_DIR")?).join("page.rs"),
        list + "]",
    )?;
    Ok(())
}
