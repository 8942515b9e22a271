//! Bounds what retention has deleted. Whatever is left must stay from then on.

use anyhow::{Result, ensure};
use jiff::Timestamp;
use serde_json::Value;

use super::{Access, Answer, Content, POST_CHARACTERS, answer, inbox_of_host};

/// A random letter or digit has more than 5.9 bits, so no compression stores a post in less.
const MIN_POST_BYTES: usize = POST_CHARACTERS * 59 / 80;
/// The queries with these words show messages, which retention may delete.
const EXPIRING: [&str; 9] = [
    "export",
    "unread",
    "conversations",
    "thread",
    "history",
    "pins",
    "reports",
    "search",
    "dead-letters",
];

/// What never expires of an answer: the content of a report, and all of an export but its events.
fn lasting(lines: &[Value]) -> impl Iterator<Item = &Value> {
    lines.iter().filter_map(|it| match it.get("reporter") {
        Some(_) => it.get("content"),
        None => (it.get("type")? != "event").then_some(it),
    })
}

/// Removes an app's file from an answer. `check_files` decides whether it must exist.
pub(super) fn remove_file(query: &str, lines: &mut Vec<Value>) {
    lines.retain(|it| !query.contains(" media ") && it["type"] != "file");
    let reports = lines.iter_mut().filter(|it| it.get("reporter").is_some());
    for url in reports.filter_map(|it| it.pointer_mut("/content/media/url")) {
        url.take();
    }
}

impl Content {
    /// Only the channel's shard exceeds its share, so nothing may be lost that is newer than a remaining post.
    pub(crate) fn accept_expiry_by_size(
        &mut self,
        access: &Access<'_>,
        announced_bytes: u64,
    ) -> Result<()> {
        let lost = self.lost_posts(access)?;
        ensure!(
            (lost * MIN_POST_BYTES) as u64 <= announced_bytes,
            "the dry run has announced only {announced_bytes} bytes"
        );
        let oldest = self.post_times.get(lost).copied();
        self.accept_expiry_before(access, oldest.unwrap_or_else(Timestamp::now))
    }

    fn lost_posts(&self, access: &Access<'_>) -> Result<usize> {
        let left = self.read_posts(access)?;
        ensure!(
            self.posts.ends_with(&left),
            "retention has kept older posts than it deleted"
        );
        Ok(self.posts.len() - left.len())
    }

    /// Accepts the loss of older messages. The next [`Self::check`] still expects all others.
    pub(crate) fn accept_expiry_before(
        &mut self,
        access: &Access<'_>,
        cutoff: Timestamp,
    ) -> Result<()> {
        let lost = self.lost_posts(access)?;
        println!("{lost} of {} posts have expired", self.posts.len());
        self.posts.drain(..lost);
        ensure!(
            self.post_times.drain(..lost).all(|it| it < cutoff),
            "a post has expired early"
        );
        for (query, Answer { app, began, lines }) in &mut self.answers {
            if *began >= cutoff {
                continue;
            }
            self.expired_apps.insert(app.clone());
            remove_file(query, lines);
            if EXPIRING.iter().any(|word| query.contains(word)) {
                let mut found = answer(access, query)?;
                remove_file(query, &mut found);
                ensure!(
                    lasting(lines).eq(lasting(&found)),
                    "`{query}` has lost more than messages: {found:?}"
                );
                *lines = found;
            }
        }
        let inbox = inbox_of_host(access)?;
        for guest in &self.guests {
            if guest.created < cutoff && !inbox.contains(&guest.secret) {
                self.kept_secrets.retain(|it| *it != guest.secret);
            }
        }
        self.unread.take_if(|it| *it < cutoff);
        Ok(())
    }
}
