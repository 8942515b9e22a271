//! The nodes, folders and settings of a deployment, and the commands that reach one of its nodes.

use std::{collections::BTreeMap, fs, net::SocketAddr, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    cluster, http,
    members::Members,
    node::{Node, Options},
    port::own_port,
    programs::stdout,
    wait::{TIMEOUT, poll},
};
use rand::{
    RngExt as _,
    distr::{Alphanumeric, SampleString as _},
    rngs::StdRng,
    seq::IteratorRandom as _,
};
use serde_json::Value;

/// The slots below this one are for members.
pub(super) const REHEARSAL_SLOT: usize = 4;

/// A deployment. A slot is an index into its peer addresses and those of the server API.
pub(super) struct Site {
    pub(super) nodes: BTreeMap<usize, Node>,
    /// The slot of the node that takes the commands.
    pub(super) entry: usize,
    pub(super) members: Members,
    pub(super) shards: u16,
    /// Whether `media.url` is set. Otherwise the files are in the data directory.
    pub(super) has_media_url: bool,
    pub(super) backs_up_media: bool,
    pub(super) is_restored: bool,
    apis: Vec<SocketAddr>,
}

impl Site {
    /// Starts a standalone node.
    pub(super) fn start(random: &mut StdRng) -> Result<Self> {
        let has_media_url = random.random_bool(0.6);
        let shards = if random.random_bool(0.25) { 1 } else { 2 };
        let apis = (0..=REHEARSAL_SLOT).map(|_| Ok(([127, 0, 0, 1], own_port()?).into()));
        let mut site = Self {
            nodes: BTreeMap::new(),
            entry: 0,
            members: Members::new(shards, REHEARSAL_SLOT)?,
            shards,
            has_media_url,
            backs_up_media: !has_media_url || random.random(),
            is_restored: false,
            apis: apis.collect::<Result<_>>()?,
        };
        println!(
            "shards: {shards}, media.url: {has_media_url}, backup.media: {}",
            site.backs_up_media
        );
        for folder in ["media", "backups", "state"] {
            fs::create_dir(site.path(folder))?;
        }
        fs::write(
            site.path("backup-keys"),
            Alphanumeric.sample_string(random, 44),
        )?;
        site.write_signing_key()?;
        site.nodes.insert(0, Node::start_with(site.standalone(0))?);
        Ok(site)
    }

    /// Writes a new key for tokens, which a node reads when it starts.
    pub(super) fn write_signing_key(&self) -> Result<()> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
        Ok(fs::write(self.path("signing.pem"), key.serialize_pem())?)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.members.folder().join(name)
    }

    /// A setting whose value is a path of this deployment.
    pub(super) fn setting(&self, setting: &str, name: &str) -> String {
        format!("{setting}={}", self.path(name).display())
    }

    pub(super) fn standalone(&self, slot: usize) -> Options {
        self.with_settings(self.members.standalone(), slot)
    }

    pub(super) fn member(&self, slot: usize) -> Options {
        self.with_settings(self.members.member(slot), slot)
    }

    fn with_settings(&self, mut options: Options, slot: usize) -> Options {
        if self.has_media_url {
            options = options.set(&[&self.setting("media.url", "media")]);
        }
        // The manual allows this setting to stay.
        if self.is_restored {
            options = options.set(&[&self.setting("restore.url", "backups")]);
        }
        options.with_automatic_backups().set(&[
            &format!("api.listen={}", self.apis[slot]),
            &self.setting("api.signing_key_file", "signing.pem"),
            &self.setting("backup.url", "backups"),
            &self.setting("backup.encryption_keys_file", "backup-keys"),
            &format!("backup.media={}", self.backs_up_media),
            "backup.lease_s=5",
            "erase.deadline_s=4",
            // Files are swept as often as uploads time out.
            "media.upload_timeout_s=6",
            "shards.flush_bytes=131072",
            "scrub.bytes_per_second=0",
            "audit.events_per_second=1",
            "limits.sends_burst=1000000",
            "api.requests_per_second=0",
        ])
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.nodes.len() > 1
    }

    pub(super) fn any_slot(&self, random: &mut StdRng) -> usize {
        *self.nodes.keys().choose(random).unwrap()
    }

    /// Takes a random node out of the deployment, and returns it with its slot.
    pub(super) fn take_any(&mut self, random: &mut StdRng) -> (usize, Node) {
        let taken = self.nodes.remove_entry(&self.any_slot(random)).unwrap();
        self.entry = self.any_slot(random);
        taken
    }

    /// Starts a node with an empty data directory, and returns its peer address once it waits there.
    pub(super) fn start_empty(&mut self, slot: usize) -> Result<String> {
        let node = Node::spawn(self.member(slot))?;
        node.wait_for_log("awaiting bootstrap")?;
        self.nodes.insert(slot, node);
        Ok(self.members.address(slot))
    }

    /// Waits until every node is ready, and has applied all writes.
    pub(super) fn settle(&mut self) -> Result<()> {
        self.nodes
            .values_mut()
            .try_for_each(|it| it.wait_ready(TIMEOUT))?;
        cluster::quiesce(self.nodes.values())
    }

    pub(super) fn access(&self) -> Access<'_> {
        self.access_to(&self.nodes[&self.entry], self.entry)
    }

    pub(super) fn access_to<'a>(&'a self, node: &'a Node, slot: usize) -> Access<'a> {
        Access {
            site: self,
            node,
            api: self.apis[slot],
        }
    }

    /// Runs a command at the entry node.
    pub(super) fn run(&self, command: &str) -> Result<Vec<Value>> {
        self.access().run(command)
    }

    /// Repeats a dry run until the nodes have found each other, and then runs the command once.
    pub(super) fn run_after_dry_run(&self, command: &str) -> Result<()> {
        poll(TIMEOUT, || {
            self.run(&format!("{} --dry-run", command.trim_end_matches(" --yes")))
        })?;
        self.run(command).map(drop)
    }

    pub(super) fn print_warnings(&self) {
        for (slot, node) in &self.nodes {
            for line in node
                .log()
                .lines()
                .filter(|it| it.contains("WARN") || it.contains("ERROR"))
            {
                println!("node {slot}: {line}");
            }
        }
    }
}

/// The clients of one node.
pub(super) struct Access<'a> {
    pub(super) site: &'a Site,
    node: &'a Node,
    api: SocketAddr,
}

fn json_lines(text: &str) -> Result<Vec<Value>> {
    Ok(serde_json::Deserializer::from_str(text)
        .into_iter()
        .collect::<Result<_, _>>()?)
}

impl Access<'_> {
    /// Runs a line in the form of [`chat_tests::features`], which must succeed.
    pub(super) fn run(&self, command: &str) -> Result<Vec<Value>> {
        if command.starts_with(char::is_uppercase) {
            return Ok(vec![self.request("chatd_dev", command)?]);
        }
        // chatctl keeps its devices by the server's address, and users keep theirs from node to node.
        let state = self.site.path("state");
        if let Some(devices) = fs::read_dir(&state)?.next() {
            fs::rename(
                devices?.path(),
                state.join(self.node.address().to_string().replace(':', "-")),
            )?;
        }
        let mut chatctl = self.node.chatctl()?;
        chatctl
            .args(["-o", "json", "--timeout", "120"])
            .args(command.split(' '))
            .env("CHATCTL_STATE", state)
            .env("CHATCTL_API", self.api.to_string())
            .env("CHATCTL_ADMIN_TOKEN_FILE", self.site.members.token_file())
            .current_dir(self.site.members.folder());
        json_lines(&stdout(&mut chatctl)?)
    }

    /// Sends `METHOD /APP/PATH [BODY]` to the server API.
    pub(super) fn request(&self, key: &str, request: &str) -> Result<Value> {
        let (method, rest) = request.split_once(' ').context("a method")?;
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let path = format!("/server/v1/apps{path}");
        let key = format!("Authorization: Bearer {key}\r\n");
        let response = http::request(self.api, method, &path, &key, body.as_bytes())?;
        ensure!(
            response.status < 300,
            "{method} {path}: {} {}",
            response.status,
            response.text()
        );
        Ok(json_lines(&response.text())?.pop().unwrap_or_default())
    }

    /// The content of the file with this URL, or `None` if it does not exist.
    pub(super) fn download(&self, url: &str) -> Result<Option<String>> {
        let get = |name: &str| {
            http::request(
                self.node.address(),
                "GET",
                &format!("/v1/media/{name}"),
                "",
                b"",
            )
        };
        let mut response = get(url.split_once("/v1/media/").context("an address")?.1)?;
        if response.status == 302 {
            response = get(response.header("location"))?;
        }
        ensure!(
            matches!(response.status, 200 | 404),
            "{url}: {}",
            response.text()
        );
        Ok((response.status == 200).then(|| response.text()))
    }
}
