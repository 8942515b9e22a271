//! The Helm release of the operator.

use anyhow::{Context as _, Result, ensure};

use crate::{
    images::Images,
    kube::{Kube, Pod, eventually, text},
};

pub(crate) const NAMESPACE: &str = "chat-system";
pub(crate) const SELECTOR: &str = "app.kubernetes.io/name=chat-operator";

pub(crate) struct Operator {
    pub(crate) kube: Kube,
    /// The Helm flags that select the images under test.
    pub(crate) image_flags: String,
}

impl Operator {
    pub(crate) fn new(kube: &Kube, images: &Images) -> Self {
        let tag = &images.tag;
        let flags = [("image", "chat-operator"), ("defaultImage", "chatd")].map(|(key, name)| {
            let repository = images.repository(name);
            format!("--set-string {key}.repository={repository},{key}.tag={tag}")
        });
        Self {
            kube: kube.in_namespace(NAMESPACE),
            image_flags: flags.join(" "),
        }
    }

    /// Installs or upgrades the release with the default values and these further Helm flags.
    pub(crate) fn install(&self, flags: &str) -> Result<()> {
        self.install_chart("charts/chat-operator", flags)
    }

    pub(crate) fn install_chart(&self, chart: &str, flags: &str) -> Result<()> {
        self.kube.helm(&format!(
            "upgrade --install chat-operator {chart} --create-namespace --wait {} {flags}",
            self.image_flags
        ))?;
        self.leader().map(drop)
    }

    pub(crate) fn pods(&self) -> Result<Vec<Pod>> {
        self.kube.pods(SELECTOR)
    }

    /// Kills the leader and deletes its pod. A restarted container would resume its Lease, and no
    /// election would take place.
    pub(crate) fn kill(&self, leader: &Pod) -> Result<()> {
        self.kube.kill(leader)?;
        let delete = format!("delete pod {} --force --ignore-not-found", leader.name);
        self.kube.kubectl(&delete).map(drop)
    }

    /// Waits until a running pod holds the Lease, and returns that pod.
    pub(crate) fn leader(&self) -> Result<Pod> {
        eventually("an operator to hold the Lease", || {
            let lease = self.kube.get("lease/chat-operator")?;
            let holder = text(&lease["spec"]["holderIdentity"]);
            let pod = self.pods()?.into_iter().find(|pod| pod.name == holder);
            let pod = pod.with_context(|| format!("the holder `{holder}` is no pod"))?;
            ensure!(pod.ready, "the holder {holder} is not ready");
            Ok(pod)
        })
    }
}
