//! Asks the API server, in dry runs, whether it would create the pods of a cluster.
//!
//! A dry run passes through validation, admission policies, webhooks, limit ranges and quotas. The
//! operator therefore learns of a refusal before it deletes a pod, and can quote it.

use std::slice;

use k8s_openapi::api::core::v1::LimitRange;
use kube::{
    Api, Client, Resource as _,
    api::{DynamicObject, ListParams, PostParams},
    core::Request,
};
use serde_json::{Value, json};

use crate::{
    build::{config, pods},
    cluster::{Cluster, claim_name},
    member::Member,
    object::{Kind, POD_NAME_LABEL, REVISION},
    observed::{Checked, Observed},
    quantity, quota,
};

/// Records the refusals in `observed`. A cluster whose pods all run its spec causes no request.
pub(crate) async fn observe(
    client: &Client,
    cluster: &Cluster,
    observed: &mut Observed,
) -> kube::Result<()> {
    let dry_run = DryRun { client, cluster };
    let is_new_spec = !observed.has_current_template(cluster);
    // A LimitRange may have been added since the pods were created.
    let is_restart_due = observed.members.iter().all(|it| {
        observed.is_outdated(cluster, it)
            && it.annotation(REVISION) == observed.template_annotation(cluster, REVISION)
    });
    if (is_new_spec || is_restart_due) && !cluster.spec.resources.limits.contains_key("memory") {
        observed.default_memory_limit_bytes = default_memory_limit(client, cluster).await?;
    }
    if observed.checked(cluster) != Checked::All {
        dry_run.check_pods(observed).await?;
    }
    if is_new_spec {
        dry_run.new_spec(observed).await?;
    }
    let Some(set) = observed.get(Kind::StatefulSet, &cluster.name) else {
        return Ok(());
    };
    let mut refusals = Vec::new();
    for member in &observed.members {
        refusals.push(dry_run.next_pod(observed, &set.data, member).await?);
    }
    for (member, refusal) in observed.members.iter_mut().zip(refusals) {
        member.refusal = refusal;
    }
    Ok(())
}

/// Kubernetes applies any one of several defaults, so the lowest counts. A dry run would show the
/// limit too, but not under a quota without room for another node.
async fn default_memory_limit(client: &Client, cluster: &Cluster) -> kube::Result<Option<u64>> {
    let api: Api<LimitRange> = Api::namespaced(client.clone(), &cluster.namespace);
    let ranges = match api.list(&ListParams::default()).await {
        // A role that was written for an earlier operator lacks this kind.
        Err(kube::Error::Api(status)) if status.code == 403 => return Ok(None),
        answer => answer?,
    };
    let limits = ranges
        .into_iter()
        .filter_map(|it| it.spec)
        .flat_map(|it| it.limits);
    let defaults = limits
        .filter(|it| it.type_ == "Container")
        .filter_map(|it| it.default);
    Ok(defaults
        .filter_map(|it| quantity::bytes(&it.get("memory")?.0))
        .min())
}

struct DryRun<'a> {
    client: &'a Client,
    cluster: &'a Cluster,
}

impl DryRun<'_> {
    /// Tries the variants of the check pod until one is admitted.
    async fn check_pods(&self, observed: &mut Observed) -> kube::Result<()> {
        let cluster = self.cluster;
        let name = format!("{}-check", cluster.name);
        let config_map = config::config_map(cluster).name;
        for pod in pods::check_pods(
            cluster,
            &name,
            &config_map,
            0,
            observed.default_memory_limit_bytes,
        ) {
            match self.create(Kind::Pod, &pod.manifest).await? {
                Some(refusal) => observed.check_refusals.push(refusal),
                None => break,
            }
        }
        Ok(())
    }

    /// Tries the template that the StatefulSet has yet to receive.
    async fn new_spec(&self, observed: &mut Observed) -> kube::Result<()> {
        let cluster = self.cluster;
        let config_map = config::config_map(cluster).name;
        let set = pods::stateful_set(cluster, &config_map, 1, None).manifest;
        let pod = self.pod_of(observed, &set, &cluster.pod_name(0));
        let refusal = self.create(Kind::Pod, &pod).await?;
        let count = observed.staying(cluster).len();
        observed.template_refusal =
            refusal.filter(|it| stands(it, count, observed, &observed.members));
        Ok(())
    }

    /// Tries the pod that the StatefulSet would create next for a member that may need one.
    async fn next_pod(
        &self,
        observed: &Observed,
        set: &Value,
        member: &Member,
    ) -> kube::Result<Option<String>> {
        let (cluster, name) = (self.cluster, &member.name);
        let pod = || self.pod_of(observed, set, name);
        if member.pod.is_some() {
            let mut recorded = cluster.status.members.iter();
            let may_be_deleted = observed.is_outdated(cluster, member)
                || observed.is_claim_deleted(name)
                || recorded.any(|it| it.name == *name && it.down_since.is_some());
            if !may_be_deleted {
                return Ok(None);
            }
            let refusal = self.create(Kind::Pod, &pod()).await?;
            return Ok(refusal.filter(|it| stands(it, 1, observed, slice::from_ref(member))));
        }
        let mut refusal = self.create(Kind::Pod, &pod()).await?;
        if refusal.is_none() && observed.claim_of(name).is_none() {
            let spec = &set["spec"]["volumeClaimTemplates"][0]["spec"];
            let metadata =
                json!({"name": claim_name(name), "labels": set["spec"]["selector"]["matchLabels"]});
            let claim = json!({"metadata": metadata, "spec": spec});
            refusal = self.create(Kind::PersistentVolumeClaim, &claim).await?;
            // A role that keeps the operator from creating claims does not bind the StatefulSet.
            refusal = refusal.filter(|it| !it.contains("cannot create resource"));
        }
        // A pod that was created meanwhile may itself have filled the quota.
        let pods = Kind::Pod.api(self.client, &cluster.namespace);
        if refusal.is_some() && pods.get_opt(name).await?.is_some() {
            return Ok(None);
        }
        Ok(refusal)
    }

    /// The pod that the StatefulSet controller builds from the template. A policy may demand its
    /// owner or its labels.
    fn pod_of(&self, observed: &Observed, set: &Value, name: &str) -> Value {
        let cluster = self.cluster;
        let live = observed.get(Kind::StatefulSet, &cluster.name);
        // Any UID serves for a StatefulSet that does not exist yet.
        let uid = live
            .and_then(|it| it.metadata.uid.as_ref())
            .unwrap_or(&cluster.uid);
        let mut pod = set["spec"]["template"].clone();
        let metadata = &mut pod["metadata"];
        metadata["name"] = name.into();
        metadata["ownerReferences"] = json!([
            {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": cluster.name, "uid": uid, "controller": true},
        ]);
        metadata["labels"][POD_NAME_LABEL] = name.into();
        metadata["labels"]["apps.kubernetes.io/pod-index"] = json!(name.rsplit('-').next());
        pod["spec"]["hostname"] = name.into();
        pod["spec"]["subdomain"] = set["spec"]["serviceName"].clone();
        let claim = json!({"claimName": claim_name(name)});
        let data = json!({"name": "data", "persistentVolumeClaim": claim});
        pods::extend(&mut pod["spec"]["volumes"], [data]);
        pod
    }

    /// Why the API server would not create the object.
    async fn create(&self, kind: Kind, manifest: &Value) -> kube::Result<Option<String>> {
        let path = DynamicObject::url_path(&kind.resource(), Some(&self.cluster.namespace));
        let params = PostParams {
            dry_run: true,
            ..PostParams::default()
        };
        let request = Request::new(path).create(&params, manifest.to_string().into_bytes());
        let mut request = request.map_err(kube::Error::BuildRequest)?;
        // The CRD does not know the fields of containers and volumes, so a misspelt one shows here.
        let strict = format!("{}&fieldValidation=Strict", request.uri());
        *request.uri_mut() = strict.parse().expect("a parameter keeps a URI valid");
        match self.client.request_text(request).await {
            Ok(_) => Ok(None),
            // The name is checked after admission, so an object that exists has passed it.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(None),
            Err(kube::Error::Api(status)) if status.code != 429 => {
                Ok(Some(status.message.trim_end_matches('.').to_owned()))
            }
            Err(error) => Err(error),
        }
    }
}

/// Whether a refusal would remain for `count` pods in place of these members and the check pods.
fn stands(refusal: &str, count: usize, observed: &Observed, members: &[Member]) -> bool {
    let pods = members.iter().filter_map(|it| it.pod.as_ref());
    let deleted: Vec<_> = pods.chain(&observed.check_pods).collect();
    quota::fits_without(refusal, count, &deleted) != Some(true)
}
