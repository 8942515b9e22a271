//! The files of an export, which is a zip file or a folder.

use std::{
    collections::BTreeMap,
    fmt::{Display, Write as _},
    fs::{self, File},
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
};

use zip::ZipArchive;

use crate::failure::Failure;

/// The largest file in an export. It is read as a whole.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// The levels of folders that are searched.
const MAX_DEPTH: usize = 4;
/// The characters of code page 437 from 128 on.
const CP437: &str = "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐└┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u{a0}";

pub(super) struct Export {
    path: PathBuf,
    zip: Option<ZipArchive<BufReader<File>>>,
    /// By its path in the export, the index and the size of each `.json` file.
    pub(super) files: BTreeMap<String, (usize, u64)>,
    /// The same for the other files.
    others: BTreeMap<String, (usize, u64)>,
    /// The paths of a folder's files by their index. A name in `files` can have lost bytes that are not UTF-8.
    paths: Vec<PathBuf>,
}

fn unreadable(path: &Path, error: impl Display) -> Failure {
    Failure::usage(format!("{}: {error}", path.display()))
}

/// Whether a file's name has one of these extensions, in any case.
pub(super) fn has_extension(name: &str, extensions: &[&str]) -> bool {
    let own = Path::new(name).extension().unwrap_or_default();
    extensions.iter().any(|it| own.eq_ignore_ascii_case(it))
}

impl Export {
    fn new(path: PathBuf) -> Self {
        Self {
            path,
            zip: None,
            files: BTreeMap::new(),
            others: BTreeMap::new(),
            paths: Vec::new(),
        }
    }

    /// Lists the files. It returns `None` if the path is neither a folder nor a zip file.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, Failure> {
        let mut export = Self::new(path.to_owned());
        let mut magic = [0; 2];
        if path.is_dir() {
            export
                .list_folder(path, "", MAX_DEPTH)
                .map_err(|it| unreadable(path, it))?;
        } else if path.is_file()
            && File::open(path)
                .and_then(|mut it| it.read_exact(&mut magic))
                .is_ok()
            && magic == *b"PK"
        {
            export.list_zip(File::open(path).map_err(|it| unreadable(path, it))?)?;
        } else {
            return Ok(None);
        }
        Ok(Some(export))
    }

    /// Opens a zip file among the files, through a temporary copy.
    pub(super) fn open_zip(&mut self, name: &str) -> Result<Self, Failure> {
        let mut inner = Self::new(self.path.join(name));
        let mut copy = tempfile::tempfile().map_err(|it| unreadable(&inner.path, it))?;
        io::copy(&mut self.reader(name)?, &mut copy).map_err(|it| unreadable(&inner.path, it))?;
        inner.list_zip(copy)?;
        Ok(inner)
    }

    fn add(&mut self, name: String, index: usize, bytes: u64) {
        // macOS adds files whose names begin with `._`.
        if name.starts_with("._") || name.contains("/._") {
            return;
        }
        let files = if name.ends_with(".json") {
            &mut self.files
        } else {
            &mut self.others
        };
        files.insert(name, (index, bytes));
    }

    /// The name and the size of every file.
    pub(super) fn all_files(&self) -> impl Iterator<Item = (String, u64)> {
        let files = self.files.iter().chain(&self.others);
        files.map(|(name, (_, bytes))| (name.clone(), *bytes))
    }

    fn list_folder(&mut self, folder: &Path, prefix: &str, depth: usize) -> io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let (name, found) = (
                format!("{prefix}{}", entry.file_name().to_string_lossy()),
                entry.metadata()?,
            );
            // A folder that is too deep is listed like a file of an unknown type.
            if !found.is_dir() || depth == 0 {
                self.add(name, self.paths.len(), found.len());
                self.paths.push(entry.path());
            } else {
                self.list_folder(&entry.path(), &format!("{name}/"), depth - 1)?;
            }
        }
        Ok(())
    }

    fn list_zip(&mut self, file: File) -> Result<(), Failure> {
        let path = self.path.clone();
        let broken =
            |error| unreadable(&path, error).hint("if the download was cut short, repeat it");
        let mut zip = ZipArchive::new(BufReader::new(file)).map_err(broken)?;
        for index in 0..zip.len() {
            let file = zip.by_index_raw(index).map_err(broken)?;
            // Many tools write UTF-8 without saying so, and some on Windows write backslashes.
            let name = String::from_utf8_lossy(file.name_raw()).replace('\\', "/");
            self.add(name, index, file.size());
        }
        self.zip = Some(zip);
        Ok(())
    }

    /// The name of a file for people.
    pub(super) fn display(&self, name: &str) -> String {
        self.path.join(name).display().to_string()
    }

    /// The bytes of one of the files.
    pub(super) fn reader(&mut self, name: &str) -> Result<Box<dyn Read + '_>, Failure> {
        let path = self.path.join(name);
        let index = self.files.get(name).unwrap_or_else(|| &self.others[name]).0;
        Ok(match &mut self.zip {
            Some(zip) => Box::new(zip.by_index(index).map_err(|it| unreadable(&path, it))?),
            None => Box::new(File::open(&self.paths[index]).map_err(|it| unreadable(&path, it))?),
        })
    }

    /// The text of one of the files, and the number of broken characters that were replaced in it.
    pub(super) fn text(&mut self, name: &str) -> Result<(String, usize), Failure> {
        let (path, file) = (self.path.join(name), self.reader(name)?);
        let mut bytes = Vec::new();
        if file
            .take(MAX_FILE_BYTES + 1)
            .read_to_end(&mut bytes)
            .map_err(|it| unreadable(&path, it))? as u64
            > MAX_FILE_BYTES
        {
            return Err(unreadable(
                &path,
                "a file of an export can have at most 256 MiB",
            ));
        }
        let (mut text, broken) = match chat_input::text::decode(&bytes) {
            Ok(text) => (text.into_owned(), 0),
            Err(_) => (
                String::from_utf8_lossy(&bytes)
                    .trim_start_matches('\u{feff}')
                    .to_owned(),
                bytes
                    .utf8_chunks()
                    .filter(|it| !it.invalid().is_empty())
                    .count(),
            ),
        };
        let halves = replace_lone_surrogates(&mut text);
        Ok((escape_controls(text), broken + halves))
    }
}

/// Restores a name whose UTF-8 bytes a zip tool has read as code page 437.
pub(super) fn repair_name(name: &str) -> Option<String> {
    let byte = |it: char| match CP437.chars().position(|other| other == it) {
        Some(at) => u8::try_from(at + 128).ok(),
        None => u8::try_from(it).ok().filter(u8::is_ascii),
    };
    String::from_utf8(name.chars().map(byte).collect::<Option<_>>()?).ok()
}

/// Escapes the control characters within strings, which JSON forbids. A raw line break stays an error, because it
/// suggests a missing quote.
fn escape_controls(json: String) -> String {
    let is_control = |it: char| it < ' ' && it != '\n';
    if !json.contains(is_control) {
        return json;
    }
    let (mut escaped, mut is_in_string, mut follows_backslash) = (String::new(), false, false);
    for it in json.chars() {
        is_in_string ^= it == '"' && !follows_backslash;
        follows_backslash = it == '\\' && !follows_backslash;
        if is_in_string && is_control(it) {
            write!(escaped, "\\u{:04x}", u32::from(it)).expect("a string takes any text");
        } else {
            escaped.push(it);
        }
    }
    escaped
}

/// Replaces and counts the escapes that are half a character, as in a text that was cut within an emoji.
pub(super) fn replace_lone_surrogates(json: &mut String) -> usize {
    let unit = |json: &str, at: usize| {
        u16::from_str_radix(json.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok()
    };
    let (mut at, mut count) = (0_usize, 0);
    while let Some(offset) = json.get(at..).and_then(|it| it.find('\\')) {
        at += offset;
        match (unit(json, at), unit(json, at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => at += 12,
            (Some(0xd800..=0xdfff), _) => {
                json.replace_range(at..at + 6, "\\ufffd");
                count += 1;
            }
            _ => at += 2,
        }
    }
    count
}
