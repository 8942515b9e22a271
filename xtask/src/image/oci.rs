//! Writes an OCI image archive with one layer. The same files always give the same bytes.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};

use crate::checksum::sha256;

/// The user and group that every image runs as.
pub(super) const USER: u64 = 65532;

/// Files by their path relative to the root, each with its mode and contents.
pub(super) type Files = BTreeMap<PathBuf, (u32, Vec<u8>)>;

/// A container image.
pub(super) struct Image {
    pub(super) repository: String,
    pub(super) tag: String,
    pub(super) entrypoint: String,
    /// The arguments of a container that is given none.
    pub(super) arguments: &'static [&'static str],
    pub(super) files: Files,
    /// Empty folders that belong to [`USER`], with their modes.
    pub(super) writable: &'static [(&'static str, u32)],
}

impl Image {
    /// Writes the archive and returns the digest of the manifest.
    pub(super) fn write(&self, compress: bool, out: impl Write) -> io::Result<String> {
        let reference = format!("{}:{}", self.repository, self.tag);
        let mut archive = Files::new();
        let layer = tar(&self.files, self.writable, Vec::new())?;
        let layer = if compress {
            let diff_id = digest(&layer);
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(&layer)?;
            let blob = add_blob(&mut archive, "layer.v1.tar+gzip", encoder.finish()?);
            (json!(diff_id), blob)
        } else {
            let blob = add_blob(&mut archive, "layer.v1.tar", layer);
            (blob["digest"].clone(), blob)
        };
        let (diff_id, layer) = layer;
        let config = json!({
            "architecture": architecture(),
            "os": "linux",
            "config": {
                "Entrypoint": [self.entrypoint],
                "Cmd": self.arguments,
                "Env": ["PATH=/usr/bin", "CHAT_IN_IMAGE=1"],
                "User": format!("{USER}:{USER}"),
                "WorkingDir": "/",
                "Labels": {
                    "org.opencontainers.image.licenses": env!("CARGO_PKG_LICENSE"),
                    "org.opencontainers.image.version": env!("CARGO_PKG_VERSION"),
                },
            },
            "rootfs": {"type": "layers", "diff_ids": [diff_id]},
        });
        let config = add_blob(&mut archive, "config.v1+json", bytes(&config));
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": media_type("manifest.v1+json"),
            "config": config,
            "layers": [layer],
        });
        let manifest = bytes(&manifest);
        let manifest_digest = digest(&manifest);
        let mut manifest = add_blob(&mut archive, "manifest.v1+json", manifest);
        manifest["annotations"] = json!({
            "io.containerd.image.name": reference,
            "org.opencontainers.image.ref.name": self.tag,
        });
        let index = json!({
            "schemaVersion": 2,
            "mediaType": media_type("index.v1+json"),
            "manifests": [manifest],
        });
        // `docker load` reads this file instead of index.json.
        let for_docker = json!([{
            "Config": blob_path(&config),
            "Layers": [blob_path(&layer)],
            "RepoTags": [reference],
        }]);
        for (name, value) in [
            ("index.json", index),
            ("manifest.json", for_docker),
            ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
        ] {
            archive.insert(name.into(), (0o644, bytes(&value)));
        }
        tar(&archive, &[], out)?.flush()?;
        Ok(manifest_digest)
    }
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn media_type(suffix: &str) -> String {
    format!("application/vnd.oci.image.{suffix}")
}

fn bytes(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn digest(data: &[u8]) -> String {
    format!("sha256:{}", sha256(data))
}

fn blob_path(descriptor: &Value) -> String {
    let digest = descriptor["digest"].as_str().unwrap_or_default();
    format!("blobs/{}", digest.replace(':', "/"))
}

/// Adds a blob to the archive and returns its descriptor.
fn add_blob(archive: &mut Files, kind: &str, data: Vec<u8>) -> Value {
    let descriptor =
        json!({"mediaType": media_type(kind), "digest": digest(&data), "size": data.len()});
    archive.insert(blob_path(&descriptor).into(), (0o644, data));
    descriptor
}

/// Entries are sorted and have no modification time. All but the `writable` folders belong to root.
pub(super) fn tar<W: Write>(files: &Files, writable: &[(&str, u32)], out: W) -> io::Result<W> {
    let mut entries: BTreeMap<&Path, (tar::EntryType, u32, &[u8])> = BTreeMap::new();
    for (path, (mode, data)) in files {
        entries.insert(path, (tar::EntryType::Regular, *mode, data));
    }
    for (path, mode) in writable {
        entries.insert(Path::new(path), (tar::EntryType::Directory, *mode, &[]));
    }
    for path in Vec::from_iter(entries.keys().copied()) {
        let parents = path.ancestors().skip(1);
        for parent in parents.filter(|parent| !parent.as_os_str().is_empty()) {
            entries
                .entry(parent)
                .or_insert((tar::EntryType::Directory, 0o755, &[]));
        }
    }
    let mut builder = tar::Builder::new(out);
    for (path, (kind, mode, data)) in entries {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(mode);
        let is_writable = writable.iter().any(|it| path == Path::new(it.0));
        let owner = if is_writable { USER } else { 0 };
        header.set_uid(owner);
        header.set_gid(owner);
        header.set_mtime(0);
        header.set_size(data.len() as u64);
        builder.append_data(&mut header, path, data)?;
    }
    builder.into_inner()
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn archive(compress: bool) -> (String, Vec<u8>) {
        let image = Image {
            repository: "localhost/app".into(),
            tag: "1".into(),
            entrypoint: "/usr/bin/app".into(),
            arguments: &[],
            writable: &[],
            files: Files::from([("usr/bin/app".into(), (0o755, b"program".to_vec()))]),
        };
        let mut archive = Vec::new();
        (image.write(compress, &mut archive).unwrap(), archive)
    }

    fn unpack(archive: impl Read) -> BTreeMap<String, Vec<u8>> {
        let mut files = BTreeMap::new();
        for entry in tar::Archive::new(archive).entries().unwrap() {
            let (mut entry, mut data) = (entry.unwrap(), Vec::new());
            assert_eq!(entry.header().mtime().unwrap(), 0);
            entry.read_to_end(&mut data).unwrap();
            files.insert(entry.path().unwrap().display().to_string(), data);
        }
        files
    }

    #[test]
    fn digests_lead_from_the_index_to_the_program_and_a_non_root_user() {
        for compress in [false, true] {
            let (manifest_digest, archive) = archive(compress);
            let files = unpack(archive.as_slice());
            let blob = |descriptor: &Value| {
                let data = &files[&blob_path(descriptor)];
                assert_eq!(descriptor["digest"], digest(data));
                assert_eq!(descriptor["size"], data.len());
                data.as_slice()
            };
            let parse = |data: &[u8]| serde_json::from_slice::<Value>(data).unwrap();
            let index = parse(&files["index.json"]);
            assert_eq!(index["manifests"][0]["digest"], manifest_digest);
            let manifest = parse(blob(&index["manifests"][0]));
            let config = parse(blob(&manifest["config"]));
            assert_eq!(config["config"]["User"], "65532:65532");
            let mut layer = blob(&manifest["layers"][0]).to_vec();
            if compress {
                let compressed = std::mem::take(&mut layer);
                let mut decoder = flate2::read::GzDecoder::new(compressed.as_slice());
                decoder.read_to_end(&mut layer).unwrap();
            }
            assert_eq!(config["rootfs"]["diff_ids"][0], digest(&layer));
            let layer = unpack(layer.as_slice());
            assert!(layer.keys().eq(["usr", "usr/bin", "usr/bin/app"]));
            assert_eq!(layer["usr/bin/app"], b"program");
        }
    }

    #[test]
    fn the_same_files_give_the_same_archive() {
        assert_eq!(archive(true), archive(true));
    }
}
