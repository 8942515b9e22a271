//! Everything that one reconciliation knows about a cluster.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use chat_admin::{
    BackupReport, Backups, Overview, Phase, Placement, RetentionOutcome, RetentionStatus,
    SplitStatus,
};
use k8s_openapi::{
    api::{
        core::v1::{PersistentVolumeClaim, Pod},
        storage::v1::StorageClass,
    },
    jiff::Timestamp,
};
use kube::api::DynamicObject;

use crate::{
    build::pods,
    cluster::{Cluster, claim_name, split_image},
    crd::{Bootstrap, ChatBackup},
    member::Member,
    nodes::Refusal,
    object::{
        self, CHECKED, CHECKED_SIZE, CLUSTER_ID, Kind, REMOVED, RESTARTED_AT, RESTORE_OPTIONS,
        RESTORED_BY, RESTORES, REVISION, ROLE,
    },
};

/// What one node said about retention.
#[derive(Clone, Debug)]
pub(crate) struct ObservedRetention {
    /// The member that was asked.
    pub(crate) ordinal: usize,
    pub(crate) status: RetentionStatus,
    /// `None` if the node did not answer this question.
    pub(crate) is_paused: Option<bool>,
    /// The result of a dry run of the spec, if the spec can be applied and differs from the limits.
    pub(crate) pending: Option<RetentionOutcome>,
}

/// How much of the spec has passed the check.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Checked {
    Nothing,
    /// The image and the settings have passed, but with another memory limit.
    AllButSize,
    All,
}

/// How the spec that the operator follows differs from the one in the resource.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overrides {
    /// One sentence for each field that is ignored.
    pub(crate) notes: Vec<String>,
    /// The image in the resource, if it is too old for the data.
    pub(crate) refused_image: Option<String>,
    /// `bootstrap` in the resource. It still counts when the pods no longer get it.
    pub(crate) bootstrap: Option<Bootstrap>,
}

/// The entries of a Secret that are text.
pub(crate) type SecretData = BTreeMap<String, String>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    pub(crate) now: Timestamp,
    pub(crate) overrides: Overrides,
    /// The objects under the names that the cluster uses, whoever created them.
    pub(crate) objects: BTreeMap<(Kind, String), DynamicObject>,
    /// One entry for each replica of the live StatefulSet, by ordinal. It is never empty.
    pub(crate) members: Vec<Member>,
    /// The pods with a higher ordinal, which the StatefulSet controller is deleting.
    pub(crate) departing: Vec<Member>,
    pub(crate) check_pods: Vec<Pod>,
    /// Why the kubelet has not started the containers of a check pod, by the name of the pod.
    pub(crate) check_warnings: BTreeMap<String, String>,
    /// Why Kubernetes would refuse the variants of the check pod, up to the first that it admits.
    pub(crate) check_refusals: Vec<String>,
    /// Why Kubernetes would refuse a pod of the spec, while the StatefulSet has another template.
    pub(crate) template_refusal: Option<String>,
    /// The limit that a LimitRange gives such a pod, if the spec sets none.
    pub(crate) default_memory_limit_bytes: Option<u64>,
    /// The claims with the cluster's labels, including those of an earlier resource of this name.
    pub(crate) claims: Vec<PersistentVolumeClaim>,
    /// They are read only while a claim is missing, unbound or too small.
    pub(crate) storage_classes: Vec<StorageClass>,
    /// The cluster as its healthiest node sees it.
    pub(crate) overview: Option<Overview>,
    pub(crate) retention: Option<ObservedRetention>,
    /// The ordinal of that node. It also takes the changes of the membership.
    pub(crate) contact: usize,
    /// The members and the placement of the shards, as that node knows them.
    pub(crate) placement: Option<Placement>,
    /// The backup jobs and the role of the cluster, as that node knows them.
    pub(crate) backups: Option<BackupReport>,
    /// The backups in the destination, if the ChatBackups need them or the node has not reported on it.
    pub(crate) listing: Option<Result<Backups, String>>,
    /// The ChatBackups of this cluster, or `None` if the operator cannot read that kind.
    pub(crate) backup_resources: Option<Vec<ChatBackup>>,
    /// What the destination holds, if a bootstrap is due that could start an empty cluster beside it.
    pub(crate) earlier_backups: Option<Result<Backups, String>>,
    /// Why a dry run of the decommission or rebalance that is due was refused.
    pub(crate) refusal: Option<Refusal>,
    /// The running or the last split. A node that is too old to split reports none.
    pub(crate) split: Option<SplitStatus>,
    /// Why a dry run of the split that is due was refused.
    pub(crate) split_refusal: Option<Refusal>,
}

impl Observed {
    pub(crate) fn get(&self, kind: Kind, name: &str) -> Option<&DynamicObject> {
        self.objects.get(&(kind, name.to_owned()))
    }

    pub(crate) fn secret(&self, name: &str) -> Option<SecretData> {
        let data = self.get(Kind::Secret, name)?.data["data"].as_object();
        let entries = data.into_iter().flatten().filter_map(|(key, value)| {
            let bytes = BASE64_STANDARD.decode(value.as_str()?).ok()?;
            Some((key.clone(), String::from_utf8(bytes).ok()?))
        });
        Some(entries.collect())
    }

    pub(crate) fn claim(&self, name: &str) -> Option<&PersistentVolumeClaim> {
        self.claims
            .iter()
            .find(|it| it.metadata.name.as_deref() == Some(name))
    }

    /// The claims without those of removed nodes, which record no cluster.
    pub(crate) fn member_claims(&self) -> impl Iterator<Item = &PersistentVolumeClaim> {
        (self.claims.iter()).filter(|it| object::annotation(&it.metadata, REMOVED).is_none())
    }

    /// The first value of an annotation on those claims.
    pub(crate) fn recorded(&self, key: &str) -> Option<&str> {
        self.member_claims()
            .find_map(|it| object::annotation(&it.metadata, key))
    }

    /// The claim of the pod with this name.
    pub(crate) fn claim_of(&self, pod: &str) -> Option<&PersistentVolumeClaim> {
        self.claim(&claim_name(pod))
    }

    pub(crate) fn claim_annotation(&self, pod: &str, key: &str) -> Option<&str> {
        object::annotation(&self.claim_of(pod)?.metadata, key)
    }

    pub(crate) fn is_claim_deleted(&self, pod: &str) -> bool {
        self.claim_of(pod)
            .is_some_and(|it| it.metadata.deletion_timestamp.is_some())
    }

    /// The backup that some node has yet to restore.
    pub(crate) fn unfinished_restore(&self, cluster: &Cluster) -> Option<&str> {
        self.recorded(RESTORES).or_else(|| {
            self.members
                .iter()
                .find_map(|it| self.unmarked_restore(cluster, it))
        })
    }

    /// The backup of a restore that the operator of 0.1.5 began, which marked only the pod template.
    pub(crate) fn unmarked_restore(&self, cluster: &Cluster, member: &Member) -> Option<&str> {
        let backup = self.template_annotation(cluster, RESTORES)?;
        let is_earlier = self.template_annotation(cluster, RESTORE_OPTIONS).is_none();
        let has = |key| self.claim_annotation(&member.name, key).is_some();
        // That operator also told nodes to restore over their data, which they refuse.
        let is_refused = self
            .members
            .iter()
            .filter_map(Member::failure)
            .any(|it| it.contains("already holds"));
        let is_running = cluster.status.current_version.is_none()
            && !is_refused
            && !has(RESTORED_BY)
            && !has(ROLE);
        (is_running && is_earlier).then_some(backup)
    }

    pub(crate) fn running_split(&self) -> Option<&SplitStatus> {
        self.split.as_ref().filter(|it| it.is_running())
    }

    /// The number of replicas of the live StatefulSet.
    pub(crate) fn live_size(&self, cluster: &Cluster) -> Option<usize> {
        let set = self.get(Kind::StatefulSet, &cluster.name)?;
        set.data["spec"]["replicas"].as_u64()?.try_into().ok()
    }

    /// An annotation of the pod template of the live StatefulSet.
    pub(crate) fn template_annotation(&self, cluster: &Cluster, key: &str) -> Option<&str> {
        let set = self.get(Kind::StatefulSet, &cluster.name)?;
        set.data["spec"]["template"]["metadata"]["annotations"][key].as_str()
    }

    /// Whether the live StatefulSet has the pod template of the spec.
    pub(crate) fn has_current_template(&self, cluster: &Cluster) -> bool {
        self.template_annotation(cluster, REVISION) == Some(&pods::revision(cluster))
    }

    /// The pods of the nodes, including those that are being deleted.
    pub(crate) fn node_pods(&self) -> impl Iterator<Item = &Pod> {
        let members = self.members.iter().chain(&self.departing);
        members.filter_map(|it| it.pod.as_ref())
    }

    /// A hash of the revision and the size of the live StatefulSet.
    pub(crate) fn rollout(&self, cluster: &Cluster) -> String {
        let template = [REVISION, RESTARTED_AT].map(|it| self.template_annotation(cluster, it));
        object::hash(&serde_json::json!([template, self.live_size(cluster)]))
    }

    /// The image of the live StatefulSet, or else of a pod.
    pub(crate) fn running_image(&self, cluster: &Cluster) -> Option<String> {
        let set = self.get(Kind::StatefulSet, &cluster.name);
        let set = set.filter(|it| belongs_to(it, cluster));
        let template = set.map(|it| &it.data["spec"]["template"]["spec"]["containers"][0]);
        let pods = self
            .members
            .iter()
            .filter_map(|it| it.pod.as_ref()?.spec.as_ref());
        let container = pods
            .flat_map(|it| &it.containers)
            .find(|it| it.name == "chatd");
        let image = template
            .and_then(|it| it["image"].as_str())
            .or_else(|| container?.image.as_deref())?;
        split_image(image).map(|_| image.to_owned())
    }

    /// What the template or a pod shows to have passed `chatd --check-config`.
    pub(crate) fn checked(&self, cluster: &Cluster) -> Checked {
        let (key, size) = (pods::check_key(cluster), pods::size_key(cluster));
        let template = |name| self.template_annotation(cluster, name);
        // An earlier operator recorded no size, and its upgrade must hold up no cluster.
        if self.has_current_template(cluster) && self.default_memory_limit_bytes.is_none() {
            return Checked::All;
        }
        let members = self.members.iter();
        let sizes: Vec<_> = members
            .map(|it| [CHECKED, CHECKED_SIZE].map(|name| it.annotation(name)))
            .chain([[CHECKED, CHECKED_SIZE].map(template)])
            .filter_map(|[settings, size]| (settings == Some(&key)).then_some(size))
            .collect();
        if sizes.is_empty() {
            Checked::Nothing
        } else if self.default_memory_limit_bytes.is_none()
            && (size.is_none() || sizes.contains(&size.as_deref()))
        {
            Checked::All
        } else {
            Checked::AllButSize
        }
    }

    /// Whether a pod differs from the pod template of the live StatefulSet.
    pub(crate) fn is_outdated(&self, cluster: &Cluster, member: &Member) -> bool {
        let differs = |key| {
            let wanted = self.template_annotation(cluster, key);
            wanted.is_some() && wanted != member.annotation(key)
        };
        member.pod.is_some() && (differs(REVISION) || differs(RESTARTED_AT))
    }

    /// The feature level of the data. The recorded level counts while a node cannot report its own,
    /// so the value falls only when all volumes were restored from an older backup.
    pub(crate) fn feature_level(&self, cluster: &Cluster) -> Option<i64> {
        let running = self.members.iter().filter(|it| it.is_in(Phase::Running));
        let levels = running.filter_map(|it| Some(i64::from(it.status.as_ref()?.level)));
        let levels: Vec<_> = levels.collect();
        let recorded = cluster.status.feature_level;
        let recorded = recorded.filter(|_| levels.len() < self.members.len());
        levels.into_iter().chain(recorded).max()
    }

    /// The level that a finalization would reach: every node supports it, and none has it yet.
    pub(crate) fn pending_level(&self) -> Option<u32> {
        let statuses = self.members.iter().map(|member| {
            member
                .status
                .as_ref()
                .filter(|_| member.is_in(Phase::Running))
        });
        let statuses = statuses.collect::<Option<Vec<_>>>()?;
        let supported = statuses.iter().map(|it| it.supported_level).min()?;
        statuses
            .iter()
            .all(|it| it.level < supported)
            .then_some(supported)
    }

    /// The identifier of the cluster that was bootstrapped under this name, from any evidence.
    pub(crate) fn cluster_id(&self, cluster: &Cluster) -> Option<String> {
        let reported = self
            .members
            .iter()
            .find_map(|it| it.status.as_ref()?.cluster.as_deref());
        let marked = self.recorded(CLUSTER_ID);
        let recorded = cluster.status.cluster_id.as_deref();
        reported.or(recorded).or(marked).map(str::to_owned)
    }
}

/// Whether the operator created the object for a cluster of this name.
pub(crate) fn belongs_to(object: &DynamicObject, cluster: &Cluster) -> bool {
    let label = |key| object::label(&object.metadata, key);
    let mut owners = object.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.uid == cluster.uid)
        || (label(object::MANAGED_BY_LABEL) == Some(object::OPERATOR)
            && label(object::INSTANCE_LABEL) == Some(&cluster.name))
}

/// The size that a claim requests.
pub(crate) fn requested_size(claim: &PersistentVolumeClaim) -> Option<&str> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    Some(&requests.get("storage")?.0)
}

pub(crate) fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Bound")
}

/// Whether a claim requests less than the spec does.
pub(crate) fn is_too_small(claim: &PersistentVolumeClaim, cluster: &Cluster) -> bool {
    let bytes = requested_size(claim).and_then(crate::quantity::bytes);
    bytes.is_some_and(|bytes| bytes < cluster.volume_bytes())
}
