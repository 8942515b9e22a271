//! Runs kubectl and helm against the local cluster or another one, and waits for results.

use std::{
    io::Write as _,
    path::PathBuf,
    process::{Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_tests::node::workspace;
use serde_json::Value;

/// The deadline of every wait. It only catches what hangs, so it is generous.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A Kubernetes cluster, and the namespace that commands use unless they name another.
#[derive(Clone)]
pub(crate) struct Kube {
    /// `None` stands for the local cluster.
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) namespace: String,
}

impl Kube {
    pub(crate) fn is_local(&self) -> bool {
        self.kubeconfig.is_none()
    }

    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self {
            kubeconfig: self.kubeconfig.clone(),
            namespace: namespace.to_owned(),
        }
    }

    /// A program that can reach the cluster, started in the root of the repository.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = if let Some(kubeconfig) = &self.kubeconfig {
            let mut command = Command::new(program);
            command.env("KUBECONFIG", kubeconfig);
            command
        } else {
            let mut command = ctl();
            command.args(["exec", program]);
            command
        };
        command
            .env("HELM_NAMESPACE", &self.namespace)
            .current_dir(workspace());
        command
    }

    /// A shell that runs `commands` with this namespace as kubectl's, and stops at the first failure.
    pub(crate) fn shell(&self, commands: &str) -> Command {
        let prelude = r#"kubectl() { command kubectl --namespace "$HELM_NAMESPACE" "$@"; }"#;
        let mut shell = self.command("sh");
        shell.args(["-ec", &format!("{prelude}\n{commands}")]);
        shell
    }

    /// A kubectl command with the words of `line` as its arguments.
    pub(crate) fn kubectl_command(&self, line: &str) -> Command {
        let mut command = self.command("kubectl");
        command
            .args(["--namespace", &self.namespace])
            .args(line.split_whitespace());
        command
    }

    pub(crate) fn kubectl(&self, line: &str) -> Result<String> {
        output(&mut self.kubectl_command(line), "").with_context(|| format!("kubectl {line}"))
    }

    /// Deletes claims or a namespace, such as `pvc data-chat-0`, which the operator's chart protects.
    pub(crate) fn delete_protected(&self, objects: &str, flags: &str) -> Result<()> {
        self.kubectl(&format!("annotate {objects} chat.dev/allow-deletion=true"))?;
        self.kubectl(&format!("delete {objects} {flags}")).map(drop)
    }

    pub(crate) fn helm(&self, line: &str) -> Result<String> {
        output(self.command("helm").args(line.split_whitespace()), "")
            .with_context(|| format!("helm {line}"))
    }

    pub(crate) fn get(&self, what: &str) -> Result<Value> {
        let json = self.kubectl(&format!("get {what} --output=json"))?;
        Ok(serde_json::from_str(&json)?)
    }

    pub(crate) fn list(&self, what: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.get(what)?["items"].take())?)
    }

    pub(crate) fn apply(&self, object: &Value) -> Result<()> {
        let mut apply = self.kubectl_command("apply --filename=-");
        output(&mut apply, &object.to_string()).map(drop)
    }

    /// Applies a JSON merge patch.
    pub(crate) fn patch(&self, object: &str, patch: &Value) -> Result<()> {
        let mut command = self.kubectl_command(&format!("patch {object} --type=merge --patch"));
        output(command.arg(patch.to_string()), "").map(drop)
    }

    /// The pods that match a label selector, in the order of their names.
    pub(crate) fn pods(&self, selector: &str) -> Result<Vec<Pod>> {
        let pods = self.list(&format!("pods --selector={selector}"))?;
        Ok(pods.iter().map(Pod::new).collect())
    }

    /// Sends SIGKILL to the container of a pod. Another cluster gives no access to its container
    /// runtime, so there the pod is deleted with the shortest grace period.
    pub(crate) fn kill(&self, pod: &Pod) -> Result<()> {
        let Pod { name, node, .. } = pod;
        if self.is_local() {
            self.control(&format!("kill-container {node} {}", pod.container_id))?;
        } else {
            self.kubectl(&format!("delete pod {name} --grace-period=1 --wait=false"))?;
        }
        Ok(())
    }

    /// Runs a command of e2e/cluster/ctl.sh.
    pub(crate) fn control(&self, line: &str) -> Result<String> {
        ensure!(self.is_local(), "`{line}` needs the local cluster");
        output(ctl().args(line.split_whitespace()), "").with_context(|| format!("ctl.sh {line}"))
    }
}

fn ctl() -> Command {
    Command::new(workspace().join("e2e/cluster/ctl.sh"))
}

/// What scenarios need to know of a pod with one container.
#[derive(Clone, Debug)]
pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) node: String,
    pub(crate) image: String,
    pub(crate) container_id: String,
    /// The pod is ready and is not terminating.
    pub(crate) ready: bool,
    pub(crate) terminating: bool,
}

impl Pod {
    fn new(pod: &Value) -> Self {
        let container = text(&pod["status"]["containerStatuses"][0]["containerID"]);
        let terminating = !pod["metadata"]["deletionTimestamp"].is_null();
        Self {
            name: text(&pod["metadata"]["name"]).to_owned(),
            uid: text(&pod["metadata"]["uid"]).to_owned(),
            node: text(&pod["spec"]["nodeName"]).to_owned(),
            image: text(&pod["spec"]["containers"][0]["image"]).to_owned(),
            container_id: container.rsplit('/').next().unwrap_or("").to_owned(),
            ready: !terminating && condition(pod, "Ready")["status"] == "True",
            terminating,
        }
    }
}

/// A JSON string, or the empty string for anything else.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The condition of this type in the status of an object, or null.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let conditions = object["status"]["conditions"].as_array();
    let found = conditions.and_then(|all| all.iter().find(|it| it["type"] == kind));
    found.unwrap_or(&Value::Null)
}

/// Runs a command and returns its standard output. The error has everything that it printed.
pub(crate) fn output(command: &mut Command, input: &str) -> Result<String> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run {}", command.get_program().display()))?;
    let mut stdin = child.stdin.take().context("the command has no input")?;
    // A command that exits without reading its input explains itself below.
    drop(stdin.write_all(input.as_bytes()));
    drop(stdin);
    let output = child.wait_with_output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{stdout}{}", stderr.trim_end());
    Ok(stdout.into_owned())
}

/// Repeats `check` until it succeeds. After [`TIMEOUT`], its last error is the result.
pub(crate) fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() > deadline => {
                bail!("timed out after {TIMEOUT:?} waiting for {what}: {error:#}")
            }
            Err(_) => sleep(POLL_INTERVAL),
        }
    }
}

/// Repeats `check` for a while, and fails as soon as it does.
pub(crate) fn consistently(period: Duration, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    let end = Instant::now() + period;
    while Instant::now() < end {
        check()?;
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
