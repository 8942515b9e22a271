//! What scenarios share: the operator, namespaces, one chat cluster, and the measured figures.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::{
    chat::Chat,
    clients::Clients,
    images::Images,
    kube::{Kube, TIMEOUT, condition, eventually, text},
    operator::{self, Operator},
};

/// Marks the namespaces that this program has created and may delete.
const OWNED: &str = "e2e.chat.dev/owned";
const CRD: &str = "customresourcedefinition/chatclusters.chat.dev";
const BACKUP_CRD: &str = "customresourcedefinition/chatbackups.chat.dev";

pub(crate) struct Harness {
    pub(crate) kube: Kube,
    pub(crate) images: Images,
    pub(crate) operator: Operator,
    /// The size of the replay, if it is not the whole dataset.
    pub(crate) conversations: Option<usize>,
    /// Lines for the final report.
    pub(crate) figures: Vec<String>,
    /// The operator runs with its default values.
    installed: bool,
    shared: Option<Chat>,
    /// The namespaces of the current scenario.
    namespaces: Vec<String>,
    namespaces_created: u32,
}

impl Harness {
    /// Clears the local cluster of an earlier run. Another cluster must not have the operator,
    /// because the scenarios would upgrade, kill and finally uninstall it.
    pub(crate) fn new(kube: Kube, images: Images, conversations: Option<usize>) -> Result<Self> {
        let harness = Self {
            operator: Operator::new(&kube, &images),
            kube,
            images,
            conversations,
            figures: Vec::new(),
            installed: false,
            shared: None,
            namespaces: Vec::new(),
            namespaces_created: 0,
        };
        if harness.kube.is_local() {
            harness.restore_cluster()?;
            harness.uninstall()?;
        }
        for object in [CRD, &format!("namespace/{}", operator::NAMESPACE)] {
            let line = format!("get {object} --ignore-not-found --output=name");
            ensure!(
                harness.kube.kubectl(&line)?.is_empty(),
                "this cluster already has {object}. The scenarios install and remove their own \
                 operator, so use a cluster without one."
            );
        }
        Ok(harness)
    }

    /// Removes everything that the scenarios have installed.
    pub(crate) fn uninstall(&self) -> Result<()> {
        let delete = |what: &str| {
            let timeout = TIMEOUT.as_secs();
            let line = format!("delete {what} --ignore-not-found --timeout={timeout}s");
            self.kube.kubectl(&line).map(drop)
        };
        let owned = format!("namespaces --selector={OWNED}");
        (self.kube).kubectl(&format!(
            "annotate {owned} --overwrite chat.dev/allow-deletion=true"
        ))?;
        delete(&owned)?;
        let release = &self.operator.kube;
        release.helm("uninstall chat-operator --ignore-not-found")?;
        delete(&format!(
            "{CRD} {BACKUP_CRD} namespace/{}",
            operator::NAMESPACE
        ))
    }

    /// Replaces the operator, its CRDs and all clusters with the operator of another chart and tag.
    pub(crate) fn install_other_operator(&mut self, chart: &str, tag: &str) -> Result<()> {
        self.uninstall()?;
        (self.installed, self.shared) = (false, None);
        let tags = format!("--set-string image.tag={tag},defaultImage.tag={tag}");
        self.operator.install_chart(chart, &tags)
    }

    pub(crate) fn ensure_operator(&mut self) -> Result<()> {
        if !self.installed {
            self.operator.install("")?;
            self.installed = true;
        }
        Ok(())
    }

    /// Upgrades the operator with these Helm flags. The next scenario gets the defaults again.
    pub(crate) fn upgrade_operator(&mut self, flags: &str) -> Result<()> {
        self.installed = false;
        self.operator.install(flags)
    }

    /// Creates a namespace that enforces the `restricted` profile and lasts for this scenario.
    pub(crate) fn namespace(&mut self) -> Result<Kube> {
        self.namespaces_created += 1;
        let name = format!("e2e-{}", self.namespaces_created);
        let labels = json!({OWNED: "true", "pod-security.kubernetes.io/enforce": "restricted"});
        let line = format!("create namespace {name}");
        self.kube.kubectl(&line)?;
        self.namespaces.push(name.clone());
        let patch = json!({"metadata": {"labels": labels}});
        self.kube.patch(&format!("namespace/{name}"), &patch)?;
        let kube = self.kube.in_namespace(&name);
        // Pods are refused until it exists.
        eventually("the default service account", || {
            kube.get("serviceaccount/default")
        })?;
        Ok(kube)
    }

    /// A healthy cluster for this scenario alone.
    pub(crate) fn cluster(&mut self, spec: &Value) -> Result<Chat> {
        self.ensure_operator()?;
        let chat = Chat::new(&self.namespace()?, "chat");
        chat.apply(spec)?;
        chat.wait_healthy()?;
        Ok(chat)
    }

    /// The healthy three-pod cluster that scenarios share. Each leaves it healthy.
    pub(crate) fn shared(&mut self) -> Result<Chat> {
        self.ensure_operator()?;
        let chat = match self.shared.clone() {
            Some(chat) => chat,
            None => self.create_shared()?,
        };
        chat.wait_healthy()?;
        Ok(chat)
    }

    fn create_shared(&mut self) -> Result<Chat> {
        let chat = Chat::new(&self.namespace()?, "chat");
        let start = Instant::now();
        chat.apply(&three_pods())?;
        eventually("Ready", || chat.expect("Ready", true))?;
        let seconds = start.elapsed().as_secs_f32();
        self.figure(
            "Apply until Ready, three pods",
            &format!("{seconds:.1} s"),
            "30 s",
        );
        self.namespaces.pop();
        self.shared = Some(chat.clone());
        Ok(chat)
    }

    /// Starts twelve clients that each send five messages a second.
    pub(crate) fn clients(&self, chat: &Chat) -> Result<Clients> {
        let image = self.images.reference("chat-e2e");
        Clients::start(chat, &image, 12, Duration::from_millis(200))
    }

    /// Runs `scenario` on the shared cluster while clients chat, and then runs the checker.
    pub(crate) fn with_clients(
        &mut self,
        scenario: impl FnOnce(&mut Self, &Chat, &Clients) -> Result<()>,
    ) -> Result<()> {
        let chat = self.shared()?;
        let clients = self.clients(&chat)?;
        scenario(self, &chat, &clients)?;
        chat.wait_healthy()?;
        clients.finish().map(drop)
    }

    pub(crate) fn figure(&mut self, what: &str, measured: &str, target: &str) {
        let line = format!("{what}: {measured} (target: {target})");
        println!("  {line}");
        self.figures.push(line);
    }

    /// Deletes the namespaces of a scenario. A failure may have left anything behind, so it also
    /// costs the shared cluster.
    pub(crate) fn end_scenario(&mut self, failed: bool) -> Result<()> {
        if failed {
            let shared = self.shared.take();
            self.namespaces.extend(shared.map(|it| it.kube.namespace));
            self.installed = false;
            if self.kube.is_local() {
                self.restore_cluster()?;
            }
        }
        for namespace in std::mem::take(&mut self.namespaces) {
            let namespace = format!("namespace {namespace}");
            // A scenario may have deleted it, and then it may vanish at any time.
            if let Err(error) = self.kube.delete_protected(&namespace, "--wait=false")
                && !self
                    .kube
                    .kubectl(&format!("get {namespace} --ignore-not-found"))?
                    .is_empty()
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Undoes every fault of the local cluster.
    fn restore_cluster(&self) -> Result<()> {
        self.kube.control("start-apiserver")?;
        for node in ["n1", "n2", "n3"] {
            self.kube.control(&format!("power-on {node}"))?;
            self.kube.control(&format!("heal {node}"))?;
            self.kube.kubectl(&format!("uncordon {node}"))?;
        }
        eventually("the nodes", || {
            for node in self.kube.list("nodes")? {
                let name = text(&node["metadata"]["name"]);
                ensure!(condition(&node, "Ready")["status"] == "True", "{name}");
            }
            Ok(())
        })
    }

    /// Prints what explains a failure: statuses, pods, events and logs.
    pub(crate) fn print_diagnostics(&self) {
        let print = |kube: &Kube, line: &str, last_lines: usize| {
            println!("--- kubectl --namespace {} {line}", kube.namespace);
            let output = kube.kubectl(line).unwrap_or_else(|it| format!("{it:#}"));
            let skipped = output.lines().count().saturating_sub(last_lines);
            output.lines().skip(skipped).for_each(|it| println!("{it}"));
        };
        let shared = self.shared.iter().map(|chat| &chat.kube.namespace);
        for namespace in self.namespaces.iter().chain(shared) {
            let kube = self.kube.in_namespace(namespace);
            for resource in kube.list("chatclusters").unwrap_or_default() {
                let status = serde_yaml::to_string(&resource["status"]).unwrap_or_default();
                let name = text(&resource["metadata"]["name"]);
                println!("--- status of {namespace}/{name}\n{status}");
            }
            print(&kube, "get pods,persistentvolumeclaims --output=wide", 30);
            print(&kube, "events", 40);
            let selector = "--selector=app.kubernetes.io/name=chatd";
            print(&kube, &format!("logs {selector} --prefix --tail=15"), 90);
        }
        let logs = format!("logs --selector={} --tail=60", operator::SELECTOR);
        print(&self.operator.kube, "get pods --output=wide", 10);
        print(&self.operator.kube, &logs, 120);
    }
}

/// The spec that scenarios start from.
pub(crate) fn three_pods() -> Value {
    json!({"replicas": 3, "storage": {"size": "1Gi"}})
}
