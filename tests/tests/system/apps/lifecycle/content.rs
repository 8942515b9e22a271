//! Stores the users' data, and compares it with what they can read later.
//!
//! | App | Content |
//! | --- | --- |
//! | `features0`, `features1` | Every feature. The second app is filled after retention has deleted messages. |
//! | `busy` | One channel with most of the bytes, so one shard is much larger than the others. |
//! | `guests` | The users who are erased, one after each procedure. |
//! | `live` | New files and messages, also encrypted ones, with a webhook that works. |

mod expiry;
mod files;
mod secrets;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    cluster,
    features::{FEATURES, IMPORT, QUERIES, lines},
    wait::{SHORT_TIMEOUT, TIMEOUT, poll},
};
use jiff::Timestamp;
use rand::{
    SeedableRng as _,
    distr::{Alphanumeric, SampleString as _},
    rngs::StdRng,
};
use serde_json::{Value, json};

use self::files::SentFile;
use self::secrets::Secrets;
use super::site::{Access, Site};
use crate::apps::backend::{Endpoint, Received, text};

const POSTS: usize = 300;
const POST_CHARACTERS: usize = 4_000;

/// A user who will be erased.
pub(super) struct Guest {
    pub(super) name: String,
    /// The text of the user's profile, message and file.
    pub(super) secret: String,
    file_url: String,
    created: Timestamp,
}

/// The expected output of a query.
struct Answer {
    app: String,
    /// When the filling of the app began.
    began: Timestamp,
    lines: Vec<Value>,
}

/// What the users must be able to read.
pub(super) struct Content {
    answers: BTreeMap<String, Answer>,
    /// The apps whose messages may have expired, and with them their file.
    expired_apps: BTreeSet<String>,
    /// The content of each file that was never sent, by its URL.
    files: BTreeMap<String, String>,
    sent_files: Vec<SentFile>,
    channel: String,
    /// The texts in the channel, oldest first.
    posts: Vec<String>,
    /// When the sending of each post began.
    post_times: Vec<Timestamp>,
    /// The encrypted message that its recipient has not fetched. Its text is the time of its sending.
    unread: Option<Timestamp>,
    pub(super) secrets: Secrets,
    pub(super) guests: Vec<Guest>,
    pub(super) erased: Vec<Guest>,
    /// The secrets in the messages to `host` that retention has not deleted.
    kept_secrets: Vec<String>,
    /// The API key of the app `busy`, as `api-key create` prints it.
    pub(super) api_key: Value,
    receiver: Endpoint,
    uploads: usize,
    /// The number of posts depends on timing, so they must not draw from the generator of the procedures.
    texts: StdRng,
}

/// Removes what a read or another node changes.
fn normalize(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !["last_seen_ms", "online"].contains(&name.as_str()));
            fields.values_mut().for_each(normalize);
        }
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::String(text) => drop(text.drain(..text.find("/v1/media/").unwrap_or(0))),
        _ => {}
    }
}

fn answer(access: &Access<'_>, query: &str) -> Result<Vec<Value>> {
    let mut output = match access.run(query) {
        // A direct conversation ends when its last message expires.
        Err(error) if error.to_string().contains("you have no conversation") => Vec::new(),
        output => output?,
    };
    output.iter_mut().for_each(normalize);
    // An export orders the devices by their last use, and dead letters are listed shard by shard.
    let is_unordered = |it: &Value| it["type"] == "device" || query.contains("dead-letters");
    output.sort_by_key(|it| is_unordered(it).then(|| it["id"].to_string()));
    Ok(output)
}

fn inbox_of_host(access: &Access<'_>) -> Result<String> {
    Ok(Value::from(access.run("user export host --app guests")?).to_string())
}

pub(super) fn create_api_key(site: &Site) -> Result<Value> {
    Ok(site
        .run("api-key create --app busy --name backend --scope all")?
        .remove(0))
}

impl Content {
    pub(super) fn fill(site: &Site, random: &mut StdRng, guests: usize) -> Result<Self> {
        let channel =
            json!({"name": "news", "owner": "alice", "members": ["bob"], "channel": true});
        let receiver = Endpoint::start(200);
        let mut content = Self {
            answers: BTreeMap::new(),
            expired_apps: BTreeSet::new(),
            files: BTreeMap::new(),
            sent_files: Vec::new(),
            channel: text(&site.run(&format!("POST /busy/groups {channel}"))?[0]["id"]).into(),
            posts: Vec::new(),
            post_times: Vec::new(),
            unread: None,
            guests: Vec::new(),
            erased: Vec::new(),
            kept_secrets: Vec::new(),
            api_key: create_api_key(site)?,
            secrets: Secrets::create(site, &receiver.url)?,
            receiver,
            uploads: 0,
            texts: StdRng::from_rng(random),
        };
        site.run("--as bob@live e2ee init")?;
        content.post(site, POSTS)?;
        for number in 0..guests {
            let created = Timestamp::now();
            let name = format!("guest{number}");
            let secret = Alphanumeric.sample_string(random, 24);
            site.run(&format!("--as {name}@guests profile set --custom {secret}"))?;
            site.run(&format!("--as {name}@guests send host {secret}"))?;
            let file_url = content.upload(&site.access(), &format!("{name}@guests"), &secret)?;
            content.guests.push(Guest {
                name,
                secret,
                file_url,
                created,
            });
        }
        content.use_every_feature(site, "features0")?;
        content.kept_secrets = content.guests.iter().map(|it| it.secret.clone()).collect();
        Ok(content)
    }

    fn upload(&mut self, access: &Access<'_>, user: &str, content: &str) -> Result<String> {
        fs::write(access.site.path("file.txt"), content)?;
        let url =
            text(&access.run(&format!("--as {user} media upload file.txt"))?[0]["url"]).to_owned();
        self.files.insert(url.clone(), content.into());
        self.uploads += 1;
        Ok(url)
    }

    /// Fills an app, and records its answers.
    pub(super) fn use_every_feature(&mut self, site: &Site, app: &str) -> Result<()> {
        let began = Timestamp::now();
        let failing = Endpoint::start(500);
        fs::write(site.path("route.txt"), app)?;
        fs::write(site.path("history.jsonl"), IMPORT)?;
        site.run(&format!("--as bob@{app} group create book-club dave"))?;
        let mut id = String::new();
        for command in lines(FEATURES, app) {
            let command = command.replace("ID", &id).replace("HOOK", &failing.url);
            // A command fails until the previous one has reached the shard of its user.
            let output = poll(TIMEOUT, || site.run(&command))?;
            if command.contains(" send ") {
                id = text(&output[0]["msgId"]).into();
            }
        }
        poll(TIMEOUT, || {
            let endpoint = site.run(&format!("GET /{app}/webhooks/dead"))?.remove(0);
            ensure!(
                endpoint["queue"]["pending"] == 0
                    && endpoint["queue"]["dead_letters"].as_u64() >= Some(2),
                "{endpoint}"
            );
            Ok(())
        })?;
        cluster::quiesce(site.nodes.values())?;
        let files = site.run(&format!("--as alice@{app} media list"))?;
        (self.sent_files).push(SentFile::reported(app, text(&files[0]["url"])));
        for query in lines(QUERIES, app) {
            let (app, lines) = (app.to_owned(), answer(&site.access(), &query)?);
            self.answers.insert(query, Answer { app, began, lines });
        }
        Ok(())
    }

    pub(super) fn post(&mut self, site: &Site, count: usize) -> Result<()> {
        for _ in 0..count {
            let post = Alphanumeric.sample_string(&mut self.texts, POST_CHARACTERS);
            let message =
                json!({"from": "alice", "to": {"group": self.channel}, "content": {"text": post}});
            self.post_times.push(Timestamp::now());
            site.run(&format!("POST /busy/messages {message}"))?;
            self.posts.push(post);
        }
        Ok(())
    }

    fn read_posts(&self, access: &Access<'_>) -> Result<Vec<String>> {
        let history = format!(
            "GET /busy/users/bob/conversations/{}/messages",
            self.channel
        );
        let mut posts = Vec::new();
        let mut next = Some(String::new());
        while let Some(cursor) = next {
            let page = access.request(
                text(&self.api_key["key"]),
                &format!("{history}?cursor={cursor}"),
            )?;
            let events = page["items"].as_array().context("a page")?.iter();
            posts.extend(events.filter_map(|it| it["content"]["text"].as_str().map(String::from)));
            next = page["next_cursor"].as_str().map(String::from);
        }
        posts.reverse();
        Ok(posts)
    }

    /// Requests the erasure of the next guest, and returns the id of its receipt.
    pub(super) fn erase_guest(&mut self, site: &Site) -> Result<String> {
        let guest = self.guests.pop().context("no guest is left")?;
        let receipt = site.run(&format!(
            "user erase {} --app guests --messages --yes",
            guest.name
        ))?;
        self.files.remove(&guest.file_url);
        self.erased.push(guest);
        Ok(text(&receipt[0]["id"]).into())
    }

    pub(super) fn send_encrypted(&mut self, site: &Site) -> Result<()> {
        let now = self.unread.insert(Timestamp::now());
        site.run(&format!("--as alice@live e2ee send bob {now}"))
            .map(drop)
    }

    /// Decrypting changes the device, so it must not happen at a copy.
    pub(super) fn decrypt(&self, site: &Site) -> Result<()> {
        let history = Value::from(site.run("--as bob@live e2ee history alice")?).to_string();
        ensure!(
            self.unread
                .is_none_or(|it| history.contains(&it.to_string())),
            "the last encrypted message is not in {history}"
        );
        Ok(())
    }

    /// Checks that an upload succeeds, and that a message reaches the webhook with a valid signature.
    pub(super) fn check_new_writes(&mut self, access: &Access<'_>) -> Result<()> {
        let word = format!("upload-{}.", self.uploads);
        self.upload(access, &format!("user{}@live", self.uploads), &word)?;
        self.send_and_delete_files(access)?;
        let (began, mut attempt) = (std::time::Instant::now(), 0);
        // Only a webhook shows that a node has followed a new secret.
        loop {
            let is_due = began.elapsed() >= SHORT_TIMEOUT;
            attempt += 1;
            let word = format!("{word}{attempt}.");
            access.run(&format!("--as alice@live send bob {word}"))?;
            let webhook = poll(TIMEOUT, || {
                self.webhook_with(&word)
                    .context("the webhook has not arrived")
            })?;
            if self.secrets.verify(&webhook)? {
                return Ok(());
            }
            ensure!(!is_due, "the webhooks still have the old secret");
        }
    }

    pub(super) fn webhook_with(&self, word: &str) -> Option<Received> {
        let mut received = self.receiver.received().into_iter();
        received.find(|it| it.json().to_string().contains(word))
    }

    /// Reads everything, and fails at the first difference. Returns the addresses of the files that must be stored.
    pub(super) fn check(&self, access: &Access<'_>) -> Result<BTreeSet<String>> {
        self.secrets.log_in(access)?;
        let posts = self.read_posts(access)?;
        ensure!(
            posts == self.posts,
            "the channel has changed: it has {} of {} posts",
            posts.len(),
            self.posts.len()
        );
        let stored = self.check_files(access)?;
        for (query, Answer { app, lines, .. }) in &self.answers {
            let mut found = answer(access, query)?;
            if self.expired_apps.contains(app) {
                expiry::remove_file(query, &mut found);
            }
            for at in 0..lines.len().max(found.len()) {
                let [was, is] = [lines, &found].map(|it| it.get(at).unwrap_or(&Value::Null));
                ensure!(
                    was == is,
                    "line {at} of `{query}` has changed\nfrom {was}\n  to {is}"
                );
            }
        }
        let profile = |guest: &Guest| access.run(&format!("GET /guests/users/{}", guest.name));
        for guest in &self.guests {
            ensure!(
                profile(guest)?[0]["custom"] == guest.secret,
                "{} has changed",
                guest.name
            );
        }
        let inbox = inbox_of_host(access)?;
        for Guest { name, secret, .. } in &self.guests {
            ensure!(
                inbox.contains(secret) == self.kept_secrets.contains(secret),
                "the message of {name} has changed"
            );
        }
        for guest in &self.erased {
            let is_gone = profile(guest).is_err_and(|it| it.to_string().contains("NOT_FOUND"))
                && !inbox.contains(&guest.secret)
                && access.download(&guest.file_url)?.is_none();
            ensure!(is_gone, "{} is back after an erasure", guest.name);
        }
        Ok(stored)
    }
}
