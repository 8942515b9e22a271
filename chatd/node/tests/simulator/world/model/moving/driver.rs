//! Takes the steps of `chatctl export` and `chatctl import` in their order, without the HTTP code and the file.

use chat_proto::{
    error::{Code, Refusal},
    frame::Body,
    ids::{InboxKey, ShardId, UserId},
};
use chatd_core::features::erasure::procedure::Cluster;
use chatd_core::rpc::service::app_move::CutPage;
use chatd_core::rpc::service::{Call, Query, Reply, erasure::Found};
use chatd_core::runtime::app_move::Move;
use chatd_core::runtime::app_move::export::{new_id, parts};
use chatd_core::runtime::app_move::import::Written;
use chatd_core::runtime::file_sweep::Service;
use chatd_core::schema::command::permissions::{PolicyChange, home_of};
use chatd_core::schema::rows::app_move::{ExportCut, Lock};
use chatd_core::schema::rows::policy::{AppLimits, Policy};
use chatd_core::schema::settings::subscription::Subscription;

use crate::world::driven::{Driven, all};

/// What the file of an export has.
pub(super) struct Export {
    pub(super) app: &'static str,
    pub(super) cut: ExportCut,
    policy: Policy,
    /// The pages of each part.
    pub(super) parts: Vec<Vec<CutPage>>,
}

/// What an import does twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    Nothing,
    /// Each page, as after a lost answer.
    Pages,
    /// The first half of the parts, as after a kill of `chatctl`.
    Start,
    /// The whole import.
    All,
}

/// One app in the cluster that the script drives now.
#[derive(Clone, Copy)]
pub(super) struct Mover<'a> {
    pub(super) cluster: &'a Driven<'a>,
    pub(super) app: &'static str,
}

impl Mover<'_> {
    fn with_id(self, export: u64) -> Move<Self> {
        Move {
            cluster: self,
            app: self.app.into(),
            export,
        }
    }

    fn with_new_id(self) -> Move<Self> {
        let world = &mut *self.cluster.world();
        self.with_id(new_id(world.now.unix_ms, world.chance.next()))
    }

    /// Repeats a procedure until it succeeds, or fails with another code than these.
    async fn retry<T>(
        self,
        codes: &[Code],
        procedure: impl AsyncFn() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let attempt = async || match Box::pin(procedure()).await {
            Err(refusal) if codes.contains(&refusal.code) => Err(format!("move: {refusal}")),
            result => Ok(result),
        };
        self.cluster.until(100, attempt).await
    }

    async fn call_policy(self, call: Call) -> Policy {
        let home = home_of(Subscription::hash_of(self.app));
        match self.cluster.service_at_home(home, call).await {
            Ok(Reply::Policy(policy)) => policy,
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn policy(self) -> Policy {
        let app = Subscription::hash_of(self.app);
        self.call_policy(Call::Read(Query::Policy { app })).await
    }

    async fn is_suspended(self) -> bool {
        self.policy().await.limits.is_some_and(|it| it.suspended())
    }

    async fn suspend(self, suspended: bool) {
        let change = PolicyChange {
            app: Subscription::hash_of(self.app),
            limits: Some(AppLimits {
                name: self.app.into(),
                sends_per_second: None,
                suspended: Some(suspended),
            }),
            ..PolicyChange::default()
        };
        self.call_policy(Call::Policy(change)).await;
    }

    /// Begins an export, which has no pages yet.
    pub(super) async fn cut(self, base: Option<&Export>) -> Result<Export, Refusal> {
        let base = base.map(|it| it.cut.clone()).unwrap_or_default();
        let cut = async || self.with_new_id().cut(&base).await;
        Ok(Export {
            app: self.app,
            cut: self.retry(&[Code::Unavailable], cut).await?,
            policy: self.policy().await,
            parts: Vec::new(),
        })
    }

    /// The pages of each part of a cut, which it then ends.
    async fn pages(
        self,
        export: u64,
        compared_with: Option<u32>,
    ) -> Result<Vec<Vec<CutPage>>, Refusal> {
        let export = &self.with_id(export);
        let of_part = async |first| {
            let (mut pages, mut next) = (Vec::new(), Some(first));
            while let Some(cursor) = next {
                let page = export.page(cursor, compared_with).await?;
                next = page.next.clone();
                pages.push(page);
            }
            Ok::<_, Refusal>(pages)
        };
        let parts = all(parts().map(of_part)).await;
        export.end().await?;
        parts.into_iter().collect()
    }

    /// Reads and ends an export. Returns `None` if its cut is gone.
    pub(super) async fn read(self, cut: &ExportCut) -> Option<Vec<Vec<CutPage>>> {
        match Box::pin(self.pages(cut.id, None)).await {
            Ok(parts) => Some(parts),
            Err(refusal) if refusal.code == Code::NotFound => None,
            Err(refusal) => panic!("move: a page of {} gets {refusal}", self.app),
        }
    }

    /// Counts or discards the users and groups that were written to in this cluster.
    async fn review(self, cut: &ExportCut, written: Written) -> Result<u64, Refusal> {
        let (survey, import, mut count) = (self.with_new_id(), self.with_id(cut.id), 0);
        survey.cut_for_review().await?;
        let parts = self.pages(survey.export, Some(cut.generation)).await?;
        for page in parts.iter().flatten() {
            let replaced = import.review(Some(cut), &page.changed, written).await?;
            count += replaced.users + replaced.groups;
        }
        Ok(count)
    }

    /// Locks the app, and stores these parts side by side, each page so many `times`.
    async fn store(
        self,
        cut: &ExportCut,
        parts: &[Vec<CutPage>],
        written: Written,
        times: usize,
    ) -> Result<(), Refusal> {
        let import = &self.with_id(cut.id);
        import.check(cut).await?;
        let lock = Lock {
            cut: cut.clone(),
            was_active: !self.is_suspended().await,
            restores_erased: false,
        };
        import.lock(lock).await?;
        self.suspend(true).await;
        let count = self.review(cut, written).await?;
        assert!(
            count == 0 || written == Written::Discard,
            "move: an import of {} would replace {count} users and groups that nobody has written to",
            self.app
        );
        import.delete_reports().await?;
        let lanes = parts.iter().map(|pages| async move {
            for page in pages {
                for _ in 0..times {
                    import.store(page.rows.clone()).await?;
                }
            }
            Ok::<_, Refusal>(())
        });
        all(lanes).await.into_iter().collect()
    }

    async fn finish(self, export: &Export) -> Result<(), Refusal> {
        let (import, policy) = (self.with_id(export.cut.id), &export.policy);
        let rights = PolicyChange {
            app: Subscription::hash_of(self.app),
            deny: policy.denied,
            explicit: Some(policy.explicit.unwrap_or(policy.denied)),
            ..PolicyChange::default()
        };
        self.call_policy(Call::Policy(rights)).await;
        if import
            .import_state()
            .await?
            .lock
            .is_some_and(|it| it.was_active)
            && self.is_suspended().await
        {
            self.suspend(false).await;
        }
        import.unlock(true).await
    }

    /// Imports an export, and begins again after a failure, as an operator does.
    pub(super) async fn import(self, export: &Export, written: Written, repeat: Repeat) {
        let (cut, parts) = (&export.cut, &export.parts);
        let attempt = async || {
            if repeat == Repeat::Start {
                Box::pin(self.store(cut, &parts[..parts.len() / 2], written, 1)).await?;
            }
            let times = 1 + usize::from(repeat == Repeat::Pages);
            for _ in 0..=usize::from(repeat == Repeat::All) {
                Box::pin(self.store(cut, parts, written, times)).await?;
                self.finish(export).await?;
            }
            Ok::<_, Refusal>(())
        };
        // A full disk ends the cut of a review.
        let codes = [Code::Unavailable, Code::NotFound];
        if let Err(refusal) = self.retry(&codes, attempt).await {
            panic!("move: the import of {} gets {refusal}", self.app);
        }
    }
}

impl Service for Mover<'_> {
    async fn call_shard(&self, shard: ShardId, call: Call) -> Result<Reply, Refusal> {
        Box::pin(self.cluster.service(shard, call)).await
    }
}

impl Cluster for Mover<'_> {
    fn shards(&self) -> Vec<ShardId> {
        self.cluster.shards()
    }

    fn home(&self, key: InboxKey) -> ShardId {
        self.cluster.home(key)
    }

    async fn call(&self, calls: Vec<(ShardId, Call)>) -> Result<Vec<Found>, Refusal> {
        self.cluster.call(calls).await
    }

    async fn all<F: Future>(&self, tasks: Vec<F>) -> Vec<F::Output> {
        all(tasks).await
    }

    async fn change_group(&self, app: &str, frame: Body) -> Result<(), Refusal> {
        self.cluster.change_group(app, frame).await
    }

    async fn delete_media(&self, user: UserId, erased_ms: u64) -> Result<(), Refusal> {
        self.cluster.delete_media(user, erased_ms).await
    }

    async fn purge_nodes(&self, round: u64) -> Vec<String> {
        self.cluster.purge_nodes(round).await
    }

    async fn pause(&self) {
        self.cluster.pause().await;
    }
}
