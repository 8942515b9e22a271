//! The local state of devices: a random device id, the cursor and the unsent messages, stored per
//! server, user and device name.
//!
//! ```text
//! <state>/<server>/<person>/<device>.json    id and cursor
//!                           <device>.lock    held while a command uses the device
//!                           <device>.queue   unsent messages of `chat` (see chat-client)
//! <state>/<server>/+keys/<device id>/         keys and decrypted messages (see chat-e2ee)
//! <state>/+servers/<person>/<server>          the <server> whose folder this one shares
//! ```
//! Only the owner can access the directories and files, and symbolic links below the state directory
//! are not followed. One-shot commands borrow one of [`SPARE`] separate devices, so that they never
//! replace the session of a listening terminal. The number is small because a server allows 20
//! devices per user by default.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{ErrorKind, Write},
    os::unix::fs::{
        DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
    },
    path::{Path, PathBuf},
};

use chat_client::State;
use serde::{Deserialize, Serialize};

use crate::{
    failure::{FAILED, Failure},
    options::Global,
};

/// Devices that one-shot commands share.
const SPARE: u32 = 4;

/// A device that this process has locked.
pub(crate) struct Device {
    path: PathBuf,
    saved: Saved,
    /// Held until the command ends.
    _lock: File,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    device: u64,
    #[serde(default)]
    state: Option<State>,
}

impl Device {
    /// The device that `--device-name` names.
    pub(crate) fn named(global: &Global, person: &str) -> Result<Self, Failure> {
        Self::with_suffix(global, person, "")
    }

    /// The encrypting device that `--device-name` names, and the folder for its keys. No escaped name
    /// contains `+`.
    pub(crate) fn encrypting(global: &Global, person: &str) -> Result<(Self, PathBuf), Failure> {
        let device = Self::with_suffix(global, person, "+e2ee")?;
        let keys = folder(global, person)?.with_file_name("+keys");
        own(&keys)?;
        let keys = keys.join(device.id().to_string());
        Ok((device, keys))
    }

    fn with_suffix(global: &Global, person: &str, suffix: &str) -> Result<Self, Failure> {
        let name = &global.device_name;
        if name.is_empty() || name.starts_with("command-") || file_name(name) != *name {
            return Err(Failure::usage(format!(
                "`{name}` is not a valid device name: use letters, digits, `-` and `_`"
            )));
        }
        match Self::open(&folder(global, person)?, &format!("{name}{suffix}"))? {
            Some(device) => Ok(device),
            None => Err(Failure::new(
                FAILED,
                format!("another chatctl uses the device `{name}` of {person}"),
            )
            .hint("use another device in this terminal: --device-name phone")),
        }
    }

    /// Locks a free spare device for a one-shot command.
    pub(crate) fn spare(global: &Global, person: &str) -> Result<Self, Failure> {
        let folder = folder(global, person)?;
        for number in 1..=SPARE {
            if let Some(device) = Self::open(&folder, &format!("command-{number}"))? {
                return Ok(device);
            }
        }
        Err(Failure::new(
            FAILED,
            format!("{SPARE} other commands are already running as {person}"),
        )
        .hint("wait for one of them, or give this one another --state folder"))
    }

    fn open(folder: &Path, name: &str) -> Result<Option<Self>, Failure> {
        let in_folder = |error: std::io::Error| {
            Failure::new(FAILED, format!("{}: {error}", folder.display()))
                .hint("choose another folder with --state")
        };
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(folder.join(format!("{name}.lock")))
            .map_err(in_folder)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(in_folder(error)),
        }
        let path = folder.join(format!("{name}.json"));
        let saved = match chat_input::text::read(&path) {
            Ok(text) => serde_json::from_str(&text).map_err(|error| {
                Failure::new(FAILED, format!("{}: {error}", path.display()))
                    .hint("repair the file, or move it aside: chatctl then starts as a new device, without the cursor and the unsent messages of this one")
            })?,
            Err(error) if error.kind() == ErrorKind::NotFound => Saved {
                device: draw(),
                state: None,
            },
            Err(error) => return Err(in_folder(error)),
        };
        let device = Self {
            path,
            saved,
            _lock: lock,
        };
        device.write().map_err(in_folder)?;
        Ok(Some(device))
    }

    pub(crate) const fn id(&self) -> u64 {
        self.saved.device
    }

    /// The saved cursor and marks, if the device has any.
    pub(crate) fn state(&self) -> Option<State> {
        self.saved.state.clone()
    }

    pub(crate) fn queue(&self) -> PathBuf {
        self.path.with_extension("queue")
    }

    /// Saves the cursor and marks.
    pub(crate) fn save(&mut self, state: State) -> Result<(), Failure> {
        if self.saved.state.as_ref() == Some(&state) {
            return Ok(());
        }
        self.saved.state = Some(state);
        self.write()
            .map_err(|error| Failure::new(FAILED, format!("{}: {error}", self.path.display())))
    }

    /// Replaces the file atomically, so that a crash leaves either the old state or the new one.
    fn write(&self) -> std::io::Result<()> {
        let new = self.path.with_extension("new");
        let mut file = OpenOptions::new()
            .create(true)
            .truncate(true)
            .write(true)
            .mode(0o600)
            .open(&new)?;
        file.write_all(&serde_json::to_vec(&self.saved).map_err(std::io::Error::other)?)?;
        file.sync_data()?;
        fs::rename(new, &self.path)
    }
}

fn draw() -> u64 {
    // The keys of the hasher are random; a device is never 0.
    let drawn = std::hash::BuildHasher::hash_one(
        &std::collections::hash_map::RandomState::new(),
        std::process::id(),
    );
    drawn.max(1)
}

fn folder(global: &Global, person: &str) -> Result<PathBuf, Failure> {
    let state = match &global.state {
        Some(state) => state.clone(),
        None => default_state()?,
    };

    let mut folder = state;
    own(&folder)?;
    for part in [cluster_folder(global, &folder, person)?, file_name(person)] {
        folder.push(part);
        own(&folder)?;
    }
    for entry in fs::read_dir(&folder).map_err(|error| unusable(&folder, &error))? {
        let path = entry.map_err(|error| unusable(&folder, &error))?.path();
        if let Ok(found) = fs::symlink_metadata(&path) {
            if !found.is_file() {
                let kind = std::io::Error::other("it is a symbolic link or not a regular file");
                return Err(unusable(&path, &kind));
            }
            narrow(&path, &found, 0o600)?;
        }
    }
    Ok(folder)
}

/// The name of the folder that the nodes of `--server` share. Each node is recorded with it, so a device stays the same
/// as long as a list has one node in common with an earlier one.
fn cluster_folder(global: &Global, state: &Path, person: &str) -> Result<String, Failure> {
    let name = |it: Global| file_name(&format!("{}-{}", it.server().host(), it.server().port()));
    let servers: Vec<_> = global.each_server().map(name).collect();
    let records = state.join("+servers").join(file_name(person));
    let recorded = |server: &String| {
        fs::read_to_string(records.join(server))
            .ok()
            .filter(|it| !it.is_empty() && !it.contains('/') && !it.starts_with('.'))
    };
    let used = |server: &String| {
        state
            .join(server)
            .join(file_name(person))
            .is_dir()
            .then(|| server.clone())
    };
    let found = servers
        .iter()
        .find_map(|it| used(it).or_else(|| recorded(it)));
    let folder = found.unwrap_or_else(|| servers[0].clone());
    for server in servers
        .iter()
        .filter(|it| **it != folder && recorded(it).is_none())
    {
        own(&records)?;
        let (path, mut options) = (records.join(server), OpenOptions::new());
        let created = options.write(true).create_new(true).mode(0o600).open(&path);
        match created.and_then(|mut file| file.write_all(folder.as_bytes())) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                return Err(unusable(&path, &error));
            }
            _ => {}
        }
    }
    Ok(folder)
}

/// Creates a directory that only its owner can access. An existing directory with wider permissions
/// is restricted, and one that belongs to another user is refused.
fn own(folder: &Path) -> Result<(), Failure> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(|error| unusable(folder, &error))?;
    let found = fs::metadata(folder).map_err(|error| unusable(folder, &error))?;
    narrow(folder, &found, 0o700)
}

fn narrow(path: &Path, found: &fs::Metadata, mode: u32) -> Result<(), Failure> {
    if found.uid() != rustix::process::geteuid().as_raw() {
        let other = std::io::Error::other(format!("it belongs to user {}", found.uid()));
        return Err(unusable(path, &other));
    }
    if found.mode() & 0o077 == 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
        .map_err(|error| unusable(path, &error))
}

fn unusable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::new(FAILED, format!("{}: {error}", path.display()))
        .hint("choose another folder with --state")
}

fn default_state() -> Result<PathBuf, Failure> {
    let from = |name: &str| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    from("XDG_STATE_HOME")
        .or_else(|| from("HOME").map(|home| home.join(".local/state")))
        .map(|state| state.join("chatctl"))
        .ok_or_else(|| {
            Failure::usage("neither XDG_STATE_HOME nor HOME is set: pass a directory with --state")
        })
}

/// Encodes a name as one path component. Unsafe bytes become `%xx`.
fn file_name(name: &str) -> String {
    use std::fmt::Write as _;
    let mut safe = String::new();
    for byte in name.bytes() {
        let plain = byte.is_ascii_alphanumeric()
            || matches!(byte, b'-' | b'_')
            || (byte == b'.' && !safe.is_empty());
        if plain {
            safe.push(char::from(byte));
        } else {
            write!(safe, "%{byte:02x}").expect("a string takes what comes");
        }
    }
    // File systems allow 255 bytes. No escaped name has a `~`, so a shortened one equals none.
    if safe.len() > 255 {
        safe.truncate(200);
        let digest = chat_wire::ids::UserId::of("", name).0;
        write!(safe, "~{digest:016x}").expect("a string takes what comes");
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_get_distinct_folders_that_a_file_system_accepts() {
        let [a, b] = ["a", "b"].map(|last| file_name(&("ü".repeat(100) + last)));
        assert!(a.len() <= 255 && a != b, "{a} {b}");
    }

    fn global(state: &Path) -> Global {
        use clap::Parser;
        crate::commands::Arguments::parse_from([
            "chatctl",
            "--state",
            state.to_str().unwrap(),
            "status",
        ])
        .global
    }

    #[test]
    fn a_device_stays_the_same_while_the_nodes_of_its_cluster_are_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let id = |servers| {
            let line = [
                "chatctl",
                "--state",
                folder.path().to_str().unwrap(),
                "--server",
                servers,
                "status",
            ];
            let arguments: crate::commands::Arguments = clap::Parser::parse_from(line);
            Device::encrypting(&arguments.global, "alice").unwrap().1
        };
        let ids = ["a:1", "b:1,a:1", "c:1,b:1", "c:1"].map(id);
        assert!(ids.iter().all(|it| *it == ids[0]), "{ids:?}");
        assert_ne!(id("d:1,a:2"), ids[0]);
    }

    #[test]
    fn a_device_keeps_its_number_and_its_place() {
        let folder = tempfile::tempdir().unwrap();
        let global = global(folder.path());
        let mut device = Device::named(&global, "alice").unwrap();
        let id = device.id();
        assert_eq!(device.state(), None);
        let state = State {
            inbox_seq: 7,
            ..State::default()
        };
        device.save(state.clone()).unwrap();
        assert!(Device::named(&global, "alice").is_err(), "it is in use");
        drop(device);
        let again = Device::named(&global, "alice").unwrap();
        assert_eq!((again.id(), again.state()), (id, Some(state)));
        assert_ne!(Device::named(&global, "bob").unwrap().id(), id);
    }

    #[test]
    fn stored_state_is_readable_only_by_its_owner() {
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        let global = global(&state);
        drop(Device::named(&global, "alice").unwrap());
        let files = || {
            let mut found = vec![state.clone()];
            let mut at = 0;
            while at < found.len() {
                if found[at].is_dir() {
                    let entries = fs::read_dir(&found[at]).unwrap();
                    found.extend(entries.map(|entry| entry.unwrap().path()));
                }
                at += 1;
            }
            found
        };
        assert_eq!(files().len(), 5, "{:?}", files());
        // As versions before left them.
        for path in files() {
            let mode = if path.is_dir() { 0o755 } else { 0o644 };
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        drop(Device::named(&global, "alice").unwrap());
        for path in files() {
            let mode = fs::metadata(&path).unwrap().mode() & 0o7777;
            let wanted = if path.is_dir() { 0o700 } else { 0o600 };
            assert_eq!(mode, wanted, "{}", path.display());
        }
    }

    #[test]
    fn a_link_in_the_state_is_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let global = global(&folder.path().join("state"));
        let device = Device::named(&global, "alice").unwrap();
        let place = device.queue().with_extension("json");
        drop(device);
        let outside = folder.path().join("outside");
        fs::write(&outside, "{}").unwrap();
        fs::remove_file(&place).unwrap();
        std::os::unix::fs::symlink(&outside, &place).unwrap();
        let refused = Device::named(&global, "alice").err().unwrap().to_string();
        assert!(refused.contains("symbolic link"), "{refused}");
        assert_eq!(fs::read(&outside).unwrap(), b"{}");
    }

    #[test]
    fn commands_at_the_same_time_have_different_devices() {
        let folder = tempfile::tempdir().unwrap();
        let global = global(folder.path());
        let devices: Vec<_> = (0..SPARE)
            .map(|_| Device::spare(&global, "alice").unwrap())
            .collect();
        assert!(Device::spare(&global, "alice").is_err());
        let mut ids: Vec<_> = devices.iter().map(Device::id).collect();
        ids.dedup();
        assert_eq!(ids.len(), SPARE as usize);
    }

    #[test]
    fn no_name_leads_out_of_the_folder() {
        for (name, file) in [
            ("..", "%2e."),
            ("a/b", "a%2fb"),
            ("a b.c", "a%20b.c"),
            ("ä", "%c3%a4"),
        ] {
            assert_eq!(file_name(name), file);
        }
    }
}
