//! Watches Kubernetes and schedules reconciliations. The watches carry metadata only: they say
//! when to reconcile, and the reconciliation reads what it needs.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::StreamExt as _;
use k8s_openapi::{
    NamespaceResourceScope,
    api::{
        apps::v1::StatefulSet,
        core::v1::{PersistentVolumeClaim, Pod, Service},
    },
    jiff::Timestamp,
};
use kube::{
    Api, Client, Resource, ResourceExt as _,
    api::{ListParams, Patch, PatchParams},
    core::PartialObjectMeta,
    runtime::{
        Controller,
        controller::{self, Action},
        reflector::ObjectRef,
        watcher,
    },
};

use crate::{
    crd::{ChatBackup, ChatCluster},
    object::{INSTANCE_LABEL, MANAGED_BY_LABEL, OPERATOR, POD_UID_LABEL},
    reconcile::{Error, Reconciler},
};

/// Clusters that are reconciled at once. This bounds memory and the load on the API server.
const CONCURRENCY: u16 = 8;
/// Watch events within this time cause one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(200);
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// How often the metrics and memory of deleted clusters are dropped.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
const END_EXEMPTIONS_TIMEOUT: Duration = Duration::from_secs(5);

type Watched = PartialObjectMeta<ChatCluster>;

/// Reconciles the clusters of one namespace, or of all. It runs until it is dropped.
pub async fn run(client: &Client, namespace: Option<&str>, reconciler: Arc<Reconciler>) {
    let own = watcher::Config::default().labels(&format!("{MANAGED_BY_LABEL}={OPERATOR}"));
    let controller = Controller::new(
        api::<ChatCluster>(client, namespace),
        watcher::Config::default(),
    )
    .watches(api::<StatefulSet>(client, namespace), own.clone(), |it| {
        cluster_of(&it)
    })
    .watches(api::<Pod>(client, namespace), own.clone(), |it| {
        cluster_of(&it)
    })
    .watches(api::<Service>(client, namespace), own.clone(), |it| {
        cluster_of(&it)
    })
    .watches(api::<PersistentVolumeClaim>(client, namespace), own, |it| {
        cluster_of(&it)
    })
    .with_config(
        controller::Config::default()
            .concurrency(CONCURRENCY)
            .debounce(DEBOUNCE),
    );
    let store = controller.store();
    // The metadata of a ChatBackup does not name its cluster, and a namespace has few clusters.
    let (clusters, others) = (store.clone(), format!("{MANAGED_BY_LABEL}!={OPERATOR}"));
    let requests = watcher::Config::default().labels(&others);
    let controller = controller.watches(
        api::<ChatBackup>(client, namespace),
        requests,
        move |request| {
            let all = clusters.state().into_iter();
            let near = all.filter(|it| it.namespace() == request.namespace());
            near.map(|it| ObjectRef::from_obj(&*it)).collect::<Vec<_>>()
        },
    );
    let retry = |_, _: &Error, _| Action::requeue(RETRY_AFTER);
    let results = controller.run(reconcile, retry, Arc::clone(&reconciler));
    let work = results.for_each(|result| async {
        if let Err(controller::Error::QueueError(error)) = result {
            tracing::warn!(%error, "a watch failed and will be retried");
        }
    });
    let sweep = async {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            reconciler.retain(|namespace, name| {
                store.get(&ObjectRef::new(name).within(namespace)).is_some()
            });
        }
    };
    tokio::select! {
        () = work => {}
        () = sweep => {}
    }
}

/// Puts every pod back under its disruption budget when the operator stops. An exemption is safe only while
/// an operator would notice the next failure, and the next operator grants it again.
pub async fn end_exemptions(client: &Client, namespace: Option<&str>) {
    let work = async {
        let labelled =
            ListParams::default().labels(&format!("{MANAGED_BY_LABEL}={OPERATOR},{POD_UID_LABEL}"));
        let patch =
            Patch::Merge(serde_json::json!({"metadata": {"labels": {POD_UID_LABEL: null}}}));
        let mut result = Ok(());
        for pod in api::<Pod>(client, namespace).list(&labelled).await? {
            let pods = api::<Pod>(client, pod.namespace().as_deref());
            let patched = pods
                .patch(&pod.name_any(), &PatchParams::default(), &patch)
                .await;
            result = result.and(patched.map(drop));
        }
        result
    };
    let result = tokio::time::timeout(END_EXEMPTIONS_TIMEOUT, work).await;
    if !matches!(result, Ok(Ok(()))) {
        tracing::warn!(?result, "a pod may stay exempt from its disruption budget");
    }
}

fn api<K>(client: &Client, namespace: Option<&str>) -> Api<PartialObjectMeta<K>>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

fn cluster_of(object: &impl Resource) -> Option<ObjectRef<Watched>> {
    let name = object.labels().get(INSTANCE_LABEL)?;
    Some(ObjectRef::new(name).within(&object.namespace()?))
}

async fn reconcile(cluster: Arc<Watched>, reconciler: Arc<Reconciler>) -> Result<Action, Error> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let started = Instant::now();
    let work = Box::pin(reconciler.reconcile(&namespace, &name, Timestamp::now()));
    let result = tokio::time::timeout(RECONCILE_TIMEOUT, work)
        .await
        .unwrap_or(Err(Error::Timeout));
    reconciler
        .metrics()
        .record(result.is_ok(), started.elapsed());
    if let Err(error) = &result {
        tracing::warn!(%error, "the reconciliation failed and will be retried");
    }
    Ok(result?.map_or_else(Action::await_change, Action::requeue))
}
