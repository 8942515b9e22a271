//! Carries out planned actions on the API server and on the nodes.

use std::collections::BTreeMap;

use kube::{
    Client, ResourceExt as _,
    api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions},
};
use serde_json::json;

use crate::{
    build::network,
    cluster::Cluster,
    nodes::{Nodes, Target},
    object::{Kind, OPERATOR, Object, hash},
    observe::target,
    observed::Observed,
    plan::Action,
};

/// Why an action failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    /// The object changed after it was observed. The next reconciliation sees the change.
    #[error("the object changed after it was read")]
    Stale,
    #[error("The operator cannot write the {kind:?} {name}: {cause}")]
    Kubernetes {
        kind: Kind,
        name: String,
        cause: String,
    },
    #[error("A request to pod {pod} failed: {cause}")]
    Node { pod: String, cause: String },
}

/// For each applied object, a hash of the manifest together with the version that resulted. While
/// both are unchanged an apply would change nothing, so a quiet cluster causes no writes.
pub(crate) type Applied = BTreeMap<(Kind, String), String>;

pub(crate) struct Applier<'a> {
    pub(crate) client: &'a Client,
    pub(crate) nodes: &'a dyn Nodes,
    pub(crate) cluster: &'a Cluster,
    pub(crate) observed: &'a Observed,
}

impl Applier<'_> {
    pub(crate) async fn run(
        &self,
        action: &Action,
        applied: &mut Applied,
    ) -> Result<(), ApplyError> {
        let api = |kind: Kind| kind.api(self.client, &self.cluster.namespace);
        let contact = self.observed.contact;
        match action {
            Action::Apply(object) => self.apply(object, applied).await,
            Action::Create(Object {
                kind,
                name,
                manifest,
            }) => {
                let params = PostParams {
                    field_manager: Some(OPERATOR.into()),
                    ..PostParams::default()
                };
                let object =
                    serde_json::from_value(manifest.clone()).expect("a manifest has metadata");
                let created = api(*kind).create(&params, &object).await;
                created
                    .map(drop)
                    .map_err(|error| failure(*kind, name, error))
            }
            Action::Patch { kind, name, patch } => {
                let params = PatchParams {
                    field_manager: Some(OPERATOR.into()),
                    ..PatchParams::default()
                };
                let patched = api(*kind).patch(name, &params, &Patch::Merge(patch)).await;
                patched
                    .map(drop)
                    .map_err(|error| failure(*kind, name, error))
            }
            Action::Delete { kind, name, uid } => {
                applied.remove(&(*kind, name.clone()));
                self.delete(*kind, name, same_uid(uid.as_ref())).await
            }
            Action::ForceDeletePod { name, uid } => {
                let params = same_uid(uid.as_ref()).grace_period(0);
                self.delete(Kind::Pod, name, params).await
            }
            Action::ChangeMembership(change) => {
                let target = self.target(contact)?;
                let answer = self.nodes.change_membership(&target, change).await;
                answer
                    .and_then(|answer| answer.map_err(|refusal| refusal.text))
                    .map_err(|cause| self.node_failure(contact, cause))
            }
            Action::Restart(ordinal) => {
                // The resource version also protects a pod that started after it was seen as down.
                let member = &self.observed.members[*ordinal];
                let metadata = &member.pod.as_ref().ok_or(ApplyError::Stale)?.metadata;
                let preconditions = Preconditions {
                    uid: metadata.uid.clone(),
                    resource_version: metadata.resource_version.clone(),
                };
                let params = DeleteParams::default().preconditions(preconditions);
                self.delete(Kind::Pod, &member.name, params).await
            }
            Action::SetDraining(ordinal, draining) => {
                let answer = self
                    .nodes
                    .set_draining(&self.target(*ordinal)?, *draining)
                    .await;
                answer.map_err(|cause| self.node_failure(*ordinal, cause))
            }
            Action::Finalize => {
                let answer = self.nodes.finalize(&self.target(0)?).await;
                answer.map_err(|cause| self.node_failure(0, cause))
            }
            Action::SetRetention(ordinal) => {
                let request = crate::retention::request(self.cluster, false);
                let answer = self
                    .nodes
                    .set_retention(&self.target(*ordinal)?, &request)
                    .await;
                answer
                    .map(drop)
                    .map_err(|cause| self.node_failure(*ordinal, cause))
            }
            Action::StartBackup(request) => {
                let answer = self
                    .nodes
                    .start_backup(&self.target(contact)?, request)
                    .await;
                answer.map_err(|cause| self.node_failure(contact, cause))
            }
            Action::SetRemovedDisks(disks) => {
                let target = self.target(contact)?;
                let answer = self.nodes.set_removed_disks(&target, disks).await;
                answer.map_err(|cause| self.node_failure(contact, cause))
            }
            Action::Promote => {
                let answer = self.nodes.promote(&self.target(contact)?).await;
                answer.map_err(|cause| self.node_failure(contact, cause))
            }
            Action::Bootstrap(request) => {
                let answer = self.nodes.bootstrap(&self.target(0)?, request).await;
                answer.map_err(|cause| self.node_failure(0, cause))
            }
        }
    }

    async fn apply(&self, object: &Object, applied: &mut Applied) -> Result<(), ApplyError> {
        let Object {
            kind,
            name,
            manifest,
        } = object;
        let key = (*kind, name.clone());
        // A status update changes the resource version but not the generation.
        let fingerprint = |live: &DynamicObject| {
            let metadata = &live.metadata;
            let version = metadata.generation.map(|it| it.to_string());
            let version = version.or_else(|| metadata.resource_version.clone());
            hash(&json!([manifest.to_string(), metadata.uid, version]))
        };
        if let Some(live) = self.observed.get(*kind, name)
            && (live.metadata.deletion_timestamp.is_some()
                || applied.get(&key) == Some(&fingerprint(live)))
        {
            return Ok(());
        }
        if *kind == Kind::Service && *name == self.cluster.name {
            self.check_successors().await?;
        }
        let is_owned = |it: &DynamicObject| {
            let mut owners = it.owner_references().iter();
            owners.any(|it| it.uid == self.cluster.uid)
        };
        if self
            .observed
            .get(*kind, name)
            .is_some_and(|it| !is_owned(it))
        {
            self.take_over_fields(object).await?;
        }
        let live = self.server_side_apply(object).await?;
        applied.insert(key, fingerprint(&live));
        Ok(())
    }

    /// A proxy makes the Service internal. It must stay public while one of its successors is refused.
    async fn check_successors(&self) -> Result<(), ApplyError> {
        let live = self.observed.get(Kind::Service, &self.cluster.name);
        let is_public = live.is_some_and(|it| it.data["spec"]["type"] != "ClusterIP");
        if is_public && self.cluster.spec.listeners.is_behind_proxy() {
            let params = PatchParams::apply(OPERATOR).force().dry_run();
            for object in network::objects(self.cluster, self.observed) {
                if object.name != self.cluster.api_service()
                    && Action::Apply(object.clone()).is_exposure(self.cluster)
                {
                    self.apply_with(&object, &params).await?;
                }
            }
        }
        Ok(())
    }

    /// The tool that restored an object also manages its fields, so an apply could never remove one
    /// of them. The object gets no owner here, so that an interrupted adoption is repeated.
    async fn take_over_fields(&self, object: &Object) -> Result<(), ApplyError> {
        let mut unowned = object.clone();
        unowned.manifest["metadata"]["ownerReferences"] = json!([]);
        let live = self.server_side_apply(&unowned).await?;
        let managers = live.managed_fields().iter();
        let own: Vec<_> = managers
            .filter(|it| it.manager.as_deref() == Some(OPERATOR))
            .collect();
        let patch = Patch::Merge(json!({"metadata": {"managedFields": own}}));
        let api = object.kind.api(self.client, &self.cluster.namespace);
        let patched = api
            .patch(&object.name, &PatchParams::default(), &patch)
            .await;
        patched
            .map(drop)
            .map_err(|error| failure(object.kind, &object.name, error))
    }

    async fn server_side_apply(&self, object: &Object) -> Result<DynamicObject, ApplyError> {
        self.apply_with(object, &PatchParams::apply(OPERATOR).force())
            .await
    }

    async fn apply_with(
        &self,
        object: &Object,
        params: &PatchParams,
    ) -> Result<DynamicObject, ApplyError> {
        let (kind, name) = (object.kind, &object.name);
        let api = kind.api(self.client, &self.cluster.namespace);
        let result = api
            .patch(name, params, &Patch::Apply(&object.manifest))
            .await;
        let missing_api = match kind {
            Kind::Certificate => {
                Some("cert-manager is not installed. Install it, or choose another spec.tls.mode.")
            }
            Kind::HTTPRoute => Some(
                "the Gateway API is not installed. Install it, or remove spec.listeners.httpRoute.",
            ),
            _ => None,
        };
        result.map_err(|error| match (error, missing_api) {
            (kube::Error::Api(status), Some(cause)) if status.code == 404 => {
                ApplyError::Kubernetes {
                    kind,
                    name: name.clone(),
                    cause: cause.into(),
                }
            }
            (error, _) => failure(kind, name, error),
        })
    }

    async fn delete(&self, kind: Kind, name: &str, params: DeleteParams) -> Result<(), ApplyError> {
        let api = kind.api(self.client, &self.cluster.namespace);
        let deleted = api.delete(name, &params).await;
        deleted
            .map(drop)
            .map_err(|error| failure(kind, name, error))
    }

    fn target(&self, ordinal: usize) -> Result<Target, ApplyError> {
        target(self.cluster, self.observed, &self.observed.members[ordinal])
            .ok_or(ApplyError::Stale)
    }

    fn node_failure(&self, ordinal: usize, cause: String) -> ApplyError {
        ApplyError::Node {
            pod: self.observed.members[ordinal].name.clone(),
            cause,
        }
    }
}

fn same_uid(uid: Option<&String>) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions {
        uid: uid.cloned(),
        resource_version: None,
    })
}

fn failure(kind: Kind, name: &str, error: kube::Error) -> ApplyError {
    let cause = match error {
        kube::Error::Api(status) if matches!(status.code, 404 | 409) => return ApplyError::Stale,
        kube::Error::Api(status) => status.message,
        other => other.to_string(),
    };
    ApplyError::Kubernetes {
        kind,
        name: name.to_owned(),
        cause,
    }
}
