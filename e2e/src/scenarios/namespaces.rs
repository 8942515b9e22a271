//! Namespaces with admission rules, and namespaces that were restored from manifests.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::needs_local;
use crate::{
    chat::Chat,
    harness::Harness,
    kube::{Kube, eventually},
};

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let is_core = !kind.starts_with("Validating");
    let version = if is_core {
        "v1"
    } else {
        "admissionregistration.k8s.io/v1"
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Refuses the user IDs outside a range, as OpenShift does, in the namespaces with a label.
fn restrict_user_ids(kube: &Kube) -> Result<()> {
    let (name, label) = ("e2e-user-ids", "e2e.chat.dev/user-ids");
    let pods = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let policy = json!({
        "matchConstraints": {"resourceRules": [pods], "namespaceSelector": {"matchLabels": {label: "high"}}},
        "validations": [{
            "expression": "!has(object.spec.securityContext.runAsUser) || object.spec.securityContext.runAsUser >= 100000",
            "message": "the user ID is out of range",
        }],
    });
    kube.apply(&object("ValidatingAdmissionPolicy", name, &policy))?;
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    kube.apply(&object("ValidatingAdmissionPolicyBinding", name, &binding))?;
    kube.kubectl(&format!("label namespace {} {label}=high", kube.namespace))?;
    eventually("the policy to take effect", || {
        let overrides = r#"{"spec":{"securityContext":{"runAsUser":1,"runAsNonRoot":true,"seccompProfile":{"type":"RuntimeDefault"}},"containers":[{"name":"a","image":"a","securityContext":{"allowPrivilegeEscalation":false,"capabilities":{"drop":["ALL"]}}}]}}"#;
        let answer = kube.kubectl(&format!(
            "run a --image=a --dry-run=server --overrides={overrides}"
        ));
        ensure!(format!("{answer:?}").contains("out of range"), "{answer:?}");
        Ok(())
    })
}

pub(super) fn strict(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "installs an admission policy")?;
    harness.ensure_operator()?;
    let kube = harness.namespace()?;
    restrict_user_ids(&kube)?;
    kube.kubectl("create quota team --hard=limits.memory=1Gi")?;
    kube.kubectl("create serviceaccount chat")?;
    let chat = Chat::new(&kube, "chat");
    chat.apply(&json!({"replicas": 1, "shards": {"count": 4}}))?;
    chat.wait_for("SpecValid", false, "out of range")?;
    let pod = |spec: Value| chat.patch(&json!({"podTemplate": {"spec": spec}}));
    pod(json!({"securityContext": {}}))?;
    chat.wait_for("SpecValid", false, "must specify limits.memory")?;

    let range = json!({"limits": [{"type": "Container", "min": {"cpu": "50m"}}]});
    kube.apply(&object("LimitRange", "team", &range))?;
    let memory = |limit: &str| {
        let resources = json!({"requests": {"cpu": "100m"}, "limits": {"memory": limit}});
        chat.patch(&json!({"resources": resources}))
    };
    let sidecar = json!({
        "name": "a-sidecar",
        "image": "localhost/pause:1",
        "resources": {"limits": {"memory": "32Mi"}},
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    // Unlike OpenShift, the policy assigns no fsGroup, which the volumes need.
    let ids = json!({"runAsUser": 100_000, "runAsGroup": 100_000, "fsGroup": 100_000});
    pod(json!({"securityContext": ids, "serviceAccountName": "chat", "containers": [sidecar]}))?;
    memory("400Mi")?;
    let pods = chat.wait_healthy()?;
    chat.chatctl("cluster status")?;

    ensure!(
        memory("400m").is_err(),
        "a limit in millibytes was accepted"
    );
    memory("2Gi")?;
    chat.wait_for("UpgradeBlocked", true, "exceeded quota")?;
    memory("400Mi")?;
    pod(json!({"env": [{"name": "TZ", "valeu": "UTC"}]}))?;
    chat.wait_for("UpgradeBlocked", true, "valeu")?;
    pod(json!({"env": null}))?;
    chat.expect_untouched(&pods)?;

    // This fills the quota, so the successor fits only in place of the pod and its sidecar.
    memory("992Mi")?;
    chat.wait_rolled(&pods)?;
    chat.scale(3)?;
    chat.wait_for("ScalingBlocked", true, "cannot be created")
}

pub(super) fn restored(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "names a node")?;
    let template = json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": "n1"}}});
    let spec = json!({"shards": {"count": 4}, "podTemplate": template});
    let chat = harness.cluster(&spec)?;
    chat.wait_for("QuorumSpread", false, "Kubernetes node n1")?;
    let (kube, pods) = (&chat.kube, chat.pods()?);

    kube.kubectl("delete chatcluster/chat --cascade=orphan")?;
    for name in ["statefulset/chat", "poddisruptionbudget/chat"] {
        let mut manifest = kube.get(name)?;
        kube.kubectl(&format!("delete {name} --cascade=orphan"))?;
        manifest["metadata"] = json!({"name": "chat", "labels": manifest["metadata"]["labels"]});
        kube.apply(&manifest)?;
    }
    chat.apply(&spec)?;
    chat.wait_healthy()?;
    chat.expect_untouched(&pods)?;

    // The operator can remove a field that kubectl has restored, and the repair spreads the pods.
    chat.patch(&json!({"podTemplate": null}))?;
    chat.wait_rolled(&pods)?;
    for pod in ["chat-2", "chat-1"] {
        chat.wait_for("QuorumSpread", false, &format!("{pod} run in"))?;
        kube.delete_protected(&format!("pvc data-{pod}"), "--wait=false")?;
        eventually("the pod to move", || {
            let has_moved = chat
                .healthy()?
                .iter()
                .any(|it| it.name == pod && it.node != "n1");
            ensure!(has_moved, "it is on n1");
            Ok(())
        })?;
    }
    chat.wait_for("QuorumSpread", true, "")
}
