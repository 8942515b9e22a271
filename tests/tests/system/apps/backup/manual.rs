//! Takes settings and commands from the manual's pages on backups, and runs them against a test's nodes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Output,
};

use anyhow::{Result, ensure};
use chat_tests::{
    members::Members,
    node::{Node, Options, binary},
    programs::blocks,
    s3::S3Server,
};

const PAGES: [&str; 5] = [
    "backup",
    "rehearsal",
    "backup-encryption",
    "backup-media",
    "restore",
];
/// The folder that the pages name.
const FOLDER: &str = "/mnt/backups/chatd";
const KEYS_FILE: &str = "/etc/chatd/backup-keys";

pub(super) struct Manual {
    folder: PathBuf,
    token_file: PathBuf,
}

/// The same options with more sections in the settings file.
pub(super) fn with_settings(options: Options, more: &str) -> Options {
    Options {
        settings: Some(options.settings.clone().unwrap_or_default() + more),
        ..options
    }
}

impl Manual {
    pub(super) fn new(members: &Members) -> Self {
        Self {
            folder: members.folder().join("destination"),
            token_file: members.token_file(),
        }
    }

    /// The folder that takes the place of the page's.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The file that takes the place of the page's encryption keys.
    pub(super) fn keys_file(&self) -> PathBuf {
        self.token_file.with_file_name("backup-keys")
    }

    fn blocks(&self, heading: &str, language: &str) -> Vec<String> {
        let on_page = |page| blocks(&format!("operations/{page}.md"), Some(heading), language).ok();
        let blocks = PAGES.into_iter().find_map(on_page).expect(heading);
        let folder = self.folder.to_string_lossy();
        blocks
            .iter()
            // A restore waits for the lease of its source.
            .map(|it| it.replace("backup:\n", "backup:\n  lease_s: 1\n"))
            .map(|it| it.replace(FOLDER, &folder))
            .map(|it| it.replace(KEYS_FILE, &self.keys_file().to_string_lossy()))
            .collect()
    }

    pub(super) fn commands(&self, heading: &str) -> String {
        self.blocks(heading, "sh").concat()
    }

    pub(super) fn folder_settings(&self) -> String {
        self.blocks("Choose a destination", "yaml").remove(1)
    }

    pub(super) fn settings(&self, heading: &str) -> String {
        self.blocks(heading, "yaml").remove(0)
    }

    /// The options of a standalone node that restores from the folder.
    pub(super) fn restoring(&self, members: &Members) -> Options {
        with_settings(members.standalone(), &self.blocks("Restore", "yaml")[0])
    }

    /// Like [`Self::restoring`], for a node that replaces its source and backs up to the same folder.
    pub(super) fn replacing(&self, members: &Members) -> Options {
        with_settings(self.restoring(members), &self.folder_settings()).set(&[super::REPLACEMENT])
    }

    /// The options of a standalone node that backs up to the folder.
    pub(super) fn backing_up(&self, members: &Members) -> Options {
        with_settings(members.standalone(), &self.folder_settings())
    }

    /// The page's settings for the test's server, and their file with the secret key.
    pub(super) fn s3_settings(&self, s3: &S3Server) -> Result<(String, PathBuf)> {
        let secret = self.token_file.with_file_name("s3-secret-key");
        fs::write(&secret, s3.secret_key())?;
        let mut settings = self.blocks("Choose a destination", "yaml").remove(0);
        for (written, own) in [
            ("s3://chat-backups/production", s3.url("production")),
            ("https://s3.example.com", s3.endpoint()),
            (
                "/etc/chatd/s3-access-key",
                s3.access_key_file().display().to_string(),
            ),
            ("/etc/chatd/s3-secret-key", secret.display().to_string()),
        ] {
            ensure!(settings.contains(written), "the page lacks {written}");
            settings = settings.replace(written, &own);
        }
        Ok((settings, secret))
    }

    fn shell(&self, node: &Node, script: &str) -> Result<Output> {
        let script = format!("chatd() {{ \"$CHATD\" \"$@\"; }}\n{script}");
        let mut command = node.shell("--timeout 120", &script)?;
        command.env("CHATD", binary("chatd")?);
        command.env("CHATCTL_ADMIN_TOKEN_FILE", &self.token_file);
        Ok(tokio::task::block_in_place(|| command.output())?)
    }

    /// Runs a script in which `chatctl` addresses this node, and returns what it printed.
    pub(super) fn run(&self, node: &Node, script: &str) -> Result<String> {
        let output = self.shell(node, script)?;
        ensure!(output.status.success(), "{script}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a script that must fail with this exit code and these words.
    pub(super) fn fails(&self, node: &Node, script: &str, code: i32, words: &str) -> Result<()> {
        let output = self.shell(node, script)?;
        let has_words = String::from_utf8_lossy(&output.stderr).contains(words);
        ensure!(
            output.status.code() == Some(code) && has_words,
            "{words}: {output:?}"
        );
        Ok(())
    }
}
