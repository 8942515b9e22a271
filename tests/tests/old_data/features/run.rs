//! Runs one build's `chatd` on a copy of a fixture, and that build's `chatctl` against it.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Result, ensure};
use chat_tests::{
    http,
    members::{Members, TOKEN},
    node::{Node, Options, binary},
    port::own_port,
};
use serde_json::Value;

use crate::{TIMEOUT, unpack};

/// The programs of one version.
#[derive(Clone)]
pub(super) struct Build {
    pub(super) chatd: PathBuf,
    pub(super) chatctl: PathBuf,
}

impl Build {
    pub(super) fn current() -> Result<Self> {
        Ok(Self {
            chatd: binary("chatd")?,
            chatctl: binary("chatctl")?,
        })
    }
}

/// A node with the state of `chatctl`. Both programs run in the node's temporary folder.
pub(super) struct Run {
    pub(super) node: Node,
    build: Build,
    api: SocketAddr,
    /// Owns the certificates that the node reads.
    members: Option<Members>,
}

impl Run {
    /// The port of the stored webhooks may belong to another program by now, so a node must not connect to it.
    pub(super) const NO_WEBHOOKS: &str = "webhooks.allow_private=false";

    /// A stopped node with an empty data directory.
    pub(super) fn prepare(build: &Build, options: Options) -> Result<Self> {
        let node = Node::prepare(Options {
            binary: Some(build.chatd.clone()),
            ..options
        })?;
        fs::write(node.folder().join("token"), TOKEN)?;
        Ok(Self {
            node,
            build: build.clone(),
            api: ([127, 0, 0, 1], own_port()?).into(),
            members: None,
        })
    }

    /// Starts the node with these settings, and does not wait.
    pub(super) fn launch(&mut self, settings: &[&str]) -> Result<()> {
        let api = format!("api.listen={}", self.api);
        let common = [
            &api,
            "admin.token_file=token",
            "cluster.shards=2",
            "log.file_bytes=4194304",
            "log.ballast_bytes=0",
            "limits.sends_burst=1000000",
        ];
        self.node.options_mut().arguments = crate::options(&[&common, settings].concat()).arguments;
        self.node.launch()
    }

    /// Starts the node on stored data.
    pub(super) fn open(mut self, settings: &[&str]) -> Result<Self> {
        self.launch(&[settings, &[Self::NO_WEBHOOKS]].concat())?;
        self.node.wait_ready(TIMEOUT)?;
        Ok(self)
    }

    pub(super) fn standalone(build: &Build, release: &str, settings: &[&str]) -> Result<Self> {
        let run = Self::prepare(build, Options::default())?;
        unpack(release, "standalone", run.node.data());
        unpack(release, "chatctl", &run.state());
        run.open(settings)
    }

    pub(super) fn restored(build: &Build, release: &str) -> Result<Self> {
        let run = Self::prepare(build, Options::default())?;
        unpack(release, "backup", &run.path("backup"));
        // A backup does not include the media files.
        unpack(release, "standalone", &run.path("lost"));
        let backup = format!("restore.url={}", run.path("backup").display());
        let media = format!("media.url={}", run.path("lost/media").display());
        run.open(&[&backup, "restore.backup=latest", &media])
    }

    pub(super) fn member(build: &Build, release: &str) -> Result<Self> {
        let members = Members::new(2, 1)?;
        let mut run = Self::prepare(build, members.member(0))?;
        run.members = Some(members);
        unpack(release, "member", run.node.data());
        run.open(&["cluster.replicas=1"])
    }

    pub(super) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.node.folder().join(name)
    }

    /// The folder in which `chatctl` keeps its state for this node's address.
    pub(super) fn state(&self) -> PathBuf {
        let server = self.node.address().to_string().replace(':', "-");
        self.path("state").join(server)
    }

    /// A command of `chatctl`, whose arguments are separated by spaces.
    pub(super) fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.build.chatctl);
        command
            .args(arguments.split(' '))
            .current_dir(self.node.folder())
            .env("CHATCTL_SERVER", self.node.websocket())
            .env("CHATCTL_ADMIN", self.node.admin().to_string())
            .env("CHATCTL_ADMIN_TOKEN_FILE", "token")
            .env("CHATCTL_API", self.api.to_string())
            .env("CHATCTL_STATE", "state")
            .stdout(Stdio::piped());
        command
    }

    /// Runs a command that must succeed, and returns its lines of JSON.
    pub(super) fn chatctl(&self, arguments: &str) -> Result<Vec<Value>> {
        let output = self.command(&format!("-o json {arguments}")).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "chatctl {arguments:.200}: {error}");
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
        Ok(lines.collect::<Result<_, _>>()?)
    }

    /// Runs a command of `chatctl`, or a request of the server API in the form `METHOD /APP/PATH [BODY]`.
    pub(super) fn execute(&self, command: &str) -> Result<Vec<Value>> {
        let Some((method @ ("GET" | "PATCH" | "POST"), rest)) = command.split_once(' ') else {
            return self.chatctl(command);
        };
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let path = format!("/server/v1/apps{path}");
        let key = "Authorization: Bearer chatd_dev\r\n";
        let response = http::request(self.api, method, &path, key, body.as_bytes())?;
        ensure!(response.status < 300, "{command}: {}", response.text());
        Ok(vec![serde_json::from_str(&response.text())?])
    }

    /// Repeats a command that the cluster refuses until its nodes have found each other.
    pub(super) fn wait_until_accepted(&self, arguments: &str) -> Result<()> {
        let waited = (self.node).wait_until(TIMEOUT, |_| Ok(self.chatctl(arguments).is_ok()));
        waited.map_err(|it| it.context(format!("{:?}", self.chatctl(arguments))))
    }

    /// Repeats a command until its output meets the condition.
    pub(super) fn wait_for(&self, arguments: &str, holds: impl Fn(&[Value]) -> bool) -> Result<()> {
        let waited = (self.node).wait_until(TIMEOUT, |_| Ok(holds(&self.chatctl(arguments)?)));
        waited.map_err(|it| it.context(format!("{arguments}: {:?}", self.chatctl(arguments))))
    }
}
