//! Lists the files of the web chat and the console, so that the daemon embeds every chunk that their builds write.

use std::{env, error::Error, fmt::Write as _, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    for folder in ["page", "console"] {
        println!("cargo:rerun-if-changed={folder}");
        let names = fs::read_dir(folder)?.map(|entry| entry.map(|it| it.file_name()));
        let mut names = names.collect::<Result<Vec<_>, _>>()?;
        names.sort();
        let mut list = String::from("&[");
        for name in names {
            let path = format!("/{}", name.to_string_lossy());
            let file = format!("concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/{folder}\", {path:?})");
            writeln!(list, "({path:?}, include_bytes!({file})),")?;
        }
        let out = PathBuf::from(env::var("OUT_DIR")?);
        fs::write(out.join(format!("{folder}.rs")), list + "]")?;
    }
    Ok(())
}
