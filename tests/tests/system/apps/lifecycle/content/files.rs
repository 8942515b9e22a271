//! Checks that every file which a readable message names downloads, and that no other file remains.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    disk::files_below,
    wait::{SHORT_TIMEOUT, TIMEOUT, poll},
};
use serde_json::{Value, json};

use super::{Access, Content, Site, answer, text};

/// A file that was sent, with the queries of the conversations that can show it.
pub(super) struct SentFile {
    url: String,
    content: String,
    histories: Vec<String>,
    /// The app in which a report keeps the file after its last message.
    reported_in: Option<String>,
}

fn address(url: &str) -> &str {
    &url[url.len() - 64..]
}

fn histories(app: &str, [one, other]: [&str; 2]) -> Vec<String> {
    let history = |user, peer| format!("--as {user}@{app} history {peer} --limit 200");
    vec![history(one, other), history(other, one)]
}

impl SentFile {
    /// The reported file of an app that uses every feature.
    pub(super) fn reported(app: &str, url: &str) -> Self {
        Self {
            url: url.into(),
            content: app.into(),
            histories: histories(app, ["alice", "bob"]),
            reported_in: Some(app.into()),
        }
    }

    fn is_shown(&self, access: &Access<'_>) -> Result<bool> {
        let mut shown = Vec::new();
        for query in &self.histories {
            shown.extend(answer(access, query)?);
        }
        Ok(Value::from(shown).to_string().contains(address(&self.url)))
    }

    fn check(&self, access: &Access<'_>) -> Result<bool> {
        let (is_shown, content) = (self.is_shown(access)?, Some(&self.content));
        if is_shown {
            let found = access.download(&self.url)?;
            ensure!(found.as_ref() == content, "the file {content:?} is lost");
        } else {
            // A sweep reports the expiry of messages.
            poll(TIMEOUT, || {
                let is_gone = access.download(&self.url)?.is_none();
                ensure!(is_gone, "the file {content:?} outlives its messages");
                Ok(())
            })?;
        }
        let Some(app) = &self.reported_in else {
            return Ok(is_shown);
        };
        poll(SHORT_TIMEOUT, || {
            let reports = access.run(&format!("reports list --app {app}"))?;
            let mut urls = reports.iter().map(|it| &it["content"]["media"]["url"]);
            let url = urls.find_map(Value::as_str).context("a reported file")?;
            ensure!(access.download(url)?.as_ref() == content, "{url} is lost");
            Ok(true)
        })
    }
}

impl Content {
    /// Sends two files to two users each, and has the backend delete all but one of these messages.
    pub(super) fn send_and_delete_files(&mut self, access: &Access<'_>) -> Result<()> {
        let sender = format!("sender{}", self.uploads);
        for deletions in [1, 2] {
            let content = format!("{sender}-{deletions}");
            let url = self.upload(access, &format!("{sender}@files"), &content)?;
            self.files.remove(&url);
            let mut deleted = Vec::new();
            for peer in ["ben", "cat"] {
                let message = json!({"from": sender, "to": {"user": peer}, "content": {"media": {"url": url}}});
                let sent = access.run(&format!("POST /files/messages {message}"))?;
                let id = text(&sent[0]["id"]);
                deleted.push(format!(
                    "DELETE /files/users/{peer}/conversations/user:{sender}/messages/{id}"
                ));
            }
            for deletion in &deleted[..deletions] {
                access.run(deletion)?;
            }
            self.sent_files.push(SentFile {
                url,
                content,
                histories: ["ben", "cat"]
                    .map(|it| histories("files", [&sender, it]))
                    .concat(),
                reported_in: None,
            });
        }
        Ok(())
    }

    /// Downloads every file, and returns the addresses of those that the store must have.
    pub(super) fn check_files(&self, access: &Access<'_>) -> Result<BTreeSet<String>> {
        let mut stored = BTreeSet::new();
        for (url, content) in &self.files {
            let found = access.download(url)?;
            ensure!(
                found.as_ref() == Some(content),
                "the file {content:?} is lost"
            );
            stored.insert(address(url).to_owned());
        }
        for file in &self.sent_files {
            stored.extend(file.check(access)?.then(|| address(&file.url).to_owned()));
        }
        Ok(stored)
    }

    /// Like [`Self::check`], and also waits until the store has no other file.
    pub(crate) fn check_with_store(&self, site: &Site) -> Result<()> {
        let expected = self.check(&site.access())?;
        let folder = match site.nodes.get(&0) {
            Some(node) if !site.has_media_url => node.data().join("media/files"),
            _ => site.path("media/files"),
        };
        poll(TIMEOUT, || {
            let paths = files_below(&folder)?;
            let names = paths.iter().filter_map(|it| it.file_name()?.to_str());
            let stored = BTreeSet::from_iter(names.map(String::from));
            let others = Vec::from_iter(stored.symmetric_difference(&expected));
            ensure!(
                others.is_empty(),
                "the store differs in the files {others:?}"
            );
            Ok(())
        })
    }
}
