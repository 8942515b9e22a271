//! One reconciliation of one `ChatCluster`: observe, plan, apply, and write the status.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use k8s_openapi::{api::core::v1::ObjectReference, jiff::Timestamp};
use kube::{
    Client, Resource as _, ResourceExt as _,
    api::{DynamicObject, Patch, PatchParams},
    runtime::events::{Event, Recorder, Reporter},
};
use serde_json::json;

use crate::{
    apply::{Applied, Applier, ApplyError},
    cluster::{Cluster, split_image},
    crd::ChatClusterStatus,
    credentials, events,
    finding::Finding,
    metrics::Metrics,
    nodes::Nodes,
    object::{Kind, OPERATOR},
    observe::observe,
    plan::{Action, Progress, is_accepted, plan},
    restore,
    status::status,
};

/// The state of chatd causes no watch event, so the operator polls it at these intervals.
const POLL_WHILE_WORKING: Duration = Duration::from_secs(1);
const POLL_WHILE_UNHEALTHY: Duration = Duration::from_secs(5);
const POLL_WHILE_HEALTHY: Duration = Duration::from_secs(30);

/// The settings of the operator.
#[derive(Clone, Debug)]
pub struct Options {
    /// The namespace that the operator runs in.
    pub namespace: String,
    /// The name of this instance, for the Lease and for events.
    pub identity: String,
    /// The chatd image of new clusters that name none, as `repository:tag`.
    pub default_image: String,
}

/// Checks the value of [`Options::default_image`].
///
/// # Errors
/// If the image has no tag.
pub fn parse_image(image: &str) -> Result<String, &'static str> {
    split_image(image)
        .map(|_| image.to_owned())
        .ok_or("write the image as repository:tag")
}

/// Why a reconciliation ended early. The controller retries it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A read or the write of the status failed.
    #[error("a request to the API server failed: {0}")]
    Kubernetes(#[from] kube::Error),
    /// The resource does not match the types of this operator.
    #[error("the ChatCluster cannot be read; install the CRD of this operator version: {0}")]
    Unreadable(#[from] serde_json::Error),
    /// A key or certificate could not be generated.
    #[error("a key or certificate cannot be generated: {0}")]
    Credentials(#[from] rcgen::Error),
    /// An action failed, and the status says so.
    #[error("{0}")]
    Action(String),
    /// The API server or a node stopped answering.
    #[error("the reconciliation did not finish in time")]
    Timeout,
}

/// Reconciles clusters.
pub struct Reconciler {
    client: Client,
    nodes: Arc<dyn Nodes>,
    options: Options,
    metrics: Arc<Metrics>,
    /// By namespace and name. Losing it costs one apply of each object.
    applied: Mutex<BTreeMap<(String, String), Applied>>,
}

impl Reconciler {
    /// Creates a reconciler that remembers nothing.
    #[must_use]
    pub fn new(
        client: Client,
        nodes: Arc<dyn Nodes>,
        options: Options,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            client,
            nodes,
            options,
            metrics,
            applied: Mutex::default(),
        }
    }

    /// Takes the next safe steps for one cluster. Returns when to look again, or `None` if the
    /// resource is gone.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn reconcile(
        &self,
        namespace: &str,
        name: &str,
        now: Timestamp,
    ) -> Result<Option<Duration>, Error> {
        let resource = Kind::ChatCluster
            .api(&self.client, namespace)
            .get_opt(name)
            .await?;
        // The garbage collector removes the objects of a deleted resource, and nothing is drained.
        let Some(resource) = resource.filter(|it| it.metadata.deletion_timestamp.is_none()) else {
            return Ok(None);
        };
        let mut cluster = self.cluster(namespace, &resource)?;
        let reference = resource.object_ref(&Kind::ChatCluster.resource());
        let observed = observe(&self.client, &*self.nodes, &mut cluster, now).await?;
        let step = plan(
            &cluster,
            &observed,
            &credentials::desired(&cluster, &observed, is_accepted(&cluster, &observed))?,
        );

        let applier = Applier {
            client: &self.client,
            nodes: &*self.nodes,
            cluster: &cluster,
            observed: &observed,
        };
        let (result, refusal) = self.apply(&applier, &step.actions, &reference).await;
        let failed = |message: &str| Progress::Blocked(Finding::new("ApplyFailed", message));
        let (mut outcome, error) = match result {
            Ok(()) => (step.progress.clone(), None),
            Err(ApplyError::Stale) => return Ok(Some(POLL_WHILE_WORKING)),
            // Nodes refuse a bootstrap or an admission until DNS shows them to each other, so this is no failure.
            Err(error @ ApplyError::Node { .. }) => {
                let message = error.to_string();
                let retrying = Progress::Working(Finding::new("RetryingNodeRequest", &message));
                (
                    restore::failure(&message).map_or(retrying, Progress::Blocked),
                    None,
                )
            }
            Err(error) => {
                let message = error.to_string();
                (failed(&message), Some(message))
            }
        };
        let error = refusal
            .into_iter()
            .chain(error)
            .reduce(|first, second| format!("{first}; {second}"));
        let progress = error.as_deref().map_or_else(|| outcome.clone(), failed);
        // A refusal blocks only a step that needs a new template.
        if (step.actions.iter()).any(|it| it.changes_template(&cluster, &observed)) {
            outcome = progress.clone();
        }

        let status = status(&cluster, &observed, &step, &outcome, &progress);
        self.metrics
            .set_conditions(namespace, name, &status.conditions);
        if status != cluster.status {
            self.write_status(&cluster, &status).await?;
            for event in events::for_status(&cluster.status, &status) {
                self.publish(&event, &reference).await;
            }
        }
        let holds = |name: &str| {
            status
                .conditions
                .iter()
                .any(|it| it.type_ == name && it.status == "True")
        };
        let is_backing_up = status.backup.iter().any(|it| it.running.is_some())
            || (step.actions.iter()).any(|it| matches!(it, Action::StartBackup(_)));
        let interval = match progress {
            Progress::Working(_) => POLL_WHILE_WORKING,
            _ if is_backing_up => POLL_WHILE_UNHEALTHY,
            Progress::Complete | Progress::Paused if holds("Ready") && !holds("Degraded") => {
                POLL_WHILE_HEALTHY
            }
            _ => POLL_WHILE_UNHEALTHY,
        };
        error.map(Error::Action).map_or(Ok(Some(interval)), Err)
    }

    /// Forgets the clusters for which `exists` is false.
    pub(crate) fn retain(&self, exists: impl Fn(&str, &str) -> bool) {
        self.applied()
            .retain(|(namespace, name), _| exists(namespace, name));
        self.metrics.retain_clusters(exists);
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    fn applied(&self) -> MutexGuard<'_, BTreeMap<(String, String), Applied>> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cluster(
        &self,
        namespace: &str,
        resource: &DynamicObject,
    ) -> Result<Cluster, serde_json::Error> {
        let part = |name: &str| {
            resource
                .data
                .get(name)
                .cloned()
                .unwrap_or_else(|| json!({}))
        };
        let status: ChatClusterStatus = serde_json::from_value(part("status"))?;
        Ok(Cluster {
            name: resource.name_any(),
            namespace: namespace.to_owned(),
            uid: resource.uid().unwrap_or_default(),
            generation: resource.metadata.generation,
            annotations: resource.annotations().clone(),
            spec: serde_json::from_value(part("spec"))?,
            default_image: status
                .default_image
                .clone()
                .unwrap_or_else(|| self.options.default_image.clone()),
            status,
            shards: crate::shards::DEFAULT_COUNT,
            has_earlier_template: false,
            has_earlier_backup: false,
            operator_namespace: self.options.namespace.clone(),
        })
    }

    /// Also returns the first refusal of a client Service or a route. The failure of an independent action
    /// is an error that holds up no other.
    async fn apply(
        &self,
        applier: &Applier<'_>,
        actions: &[Action],
        reference: &ObjectReference,
    ) -> (Result<(), ApplyError>, Option<String>) {
        let key = (
            applier.cluster.namespace.clone(),
            applier.cluster.name.clone(),
        );
        let mut applied = self.applied().remove(&key).unwrap_or_default();
        let (mut result, mut refusal, mut postponed) = (Ok(()), None, None);
        for action in actions {
            if refusal.is_some() && action.needs_exposure(applier.cluster, applier.observed) {
                continue;
            }
            result = match applier.run(action, &mut applied).await {
                Err(error @ ApplyError::Kubernetes { .. })
                    if action.is_exposure(applier.cluster) =>
                {
                    refusal.get_or_insert_with(|| error.to_string());
                    continue;
                }
                Err(error) if action.is_independent() => {
                    postponed.get_or_insert(error);
                    continue;
                }
                other => other,
            };
            if result.is_err() {
                break;
            }
            if matches!(action, Action::Restart(_)) {
                self.metrics.pod_restarts.inc();
            }
            if let Some(event) = events::for_action(applier.cluster, applier.observed, action) {
                self.publish(&event, reference).await;
            }
        }
        self.applied().insert(key, applied);
        (result.and(postponed.map_or(Ok(()), Err)), refusal)
    }

    async fn write_status(
        &self,
        cluster: &Cluster,
        status: &ChatClusterStatus,
    ) -> kube::Result<()> {
        let resource = Kind::ChatCluster.resource();
        let manifest = json!({
            "apiVersion": resource.api_version,
            "kind": resource.kind,
            // The UID keeps this status from landing on a new resource of the same name.
            "metadata": {"name": cluster.name, "uid": cluster.uid},
            "status": status,
        });
        let api = Kind::ChatCluster.api(&self.client, &cluster.namespace);
        let params = PatchParams::apply(OPERATOR).force();
        api.patch_status(&cluster.name, &params, &Patch::Apply(&manifest))
            .await
            .map(drop)
    }

    /// Logs and publishes an event. A lost event is no reason to stop.
    async fn publish(&self, event: &Event, reference: &ObjectReference) {
        let note = event.note.as_deref().unwrap_or_default();
        tracing::info!(reason = event.reason, "{note}");
        let reporter = Reporter {
            controller: OPERATOR.into(),
            instance: Some(self.options.identity.clone()),
        };
        // A recorder merges the events that have one reason and keeps the first note, which may name
        // another pod. Each event therefore gets its own.
        let recorder = Recorder::new(self.client.clone(), reporter);
        if let Err(error) = recorder.publish(event, reference).await {
            tracing::warn!(%error, "an event could not be published");
        }
    }
}
