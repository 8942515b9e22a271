//! Takes the cut of an export, and reads its pages.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    error::{Code, Refusal},
    ids::{InboxKey, mix64},
};

use super::Move;
use crate::features::app_move::read::no_such_export;
use crate::features::erasure::procedure::{ask, drain};
use crate::rpc::service::app_move::{Cursor, CutPage, Doubtful, Ids, PageRead, RowPage};
use crate::rpc::service::{Call, erasure::Query};
use crate::runtime::file_sweep::Service;
use crate::schema::command::app_move::MoveStep;
use crate::schema::rows::app_move::ExportCut;

/// The number of ranges of inbox keys that are read, and later imported, side by side.
const PARTS: u64 = 4;
/// The longest chain of outbox entries of which each causes the next.
const DRAINS: usize = 3;
/// The most ids that one read names.
const NAMES_PER_READ: usize = 256;

/// The start of each part of an export.
pub fn parts() -> impl Iterator<Item = Cursor> {
    let width = u64::MAX / PARTS + 1;
    (0..PARTS).map(move |part| Cursor {
        inbox: part * width,
        last: part * width + (width - 1),
        ..Cursor::default()
    })
}

/// The id of an export that begins at this time.
#[must_use]
pub const fn new_id(unix_ms: u64, random: u64) -> u64 {
    unix_ms << 10 | random & 0x3ff
}

/// The refusal of an app that has only some of its rows.
#[must_use]
pub fn unfinished_import(code: Code) -> Refusal {
    let unfinished = "the import of this app is unfinished: let `chatctl import` finish, run it again, or remove it with `chatctl app delete --yes`";
    Refusal::new(code, unfinished)
}

impl<C: Service> Move<C> {
    /// Pauses the app's writes until every shard has flushed. The export continues `base`, unless its id is 0.
    ///
    /// # Errors
    /// UNAVAILABLE if another attempt with a new id can succeed.
    pub async fn cut(&self, base: &ExportCut) -> Result<ExportCut, Refusal> {
        self.check_no_erasure().await?;
        self.end_unless_cut(self.try_cut(base, true).await).await
    }

    /// Takes a cut in which an import finds local writes. It does not wait for an erasure, which may wait for that import.
    pub async fn cut_for_review(&self) -> Result<(), Refusal> {
        let cut = self.try_cut(&ExportCut::default(), false).await;
        self.end_unless_cut(cut).await.map(drop)
    }

    async fn end_unless_cut(&self, cut: Result<ExportCut, Refusal>) -> Result<ExportCut, Refusal> {
        if cut.is_err() {
            // The pause also ends by itself.
            drop(self.end().await);
        }
        cut.map_err(|refusal| match refusal.code {
            Code::NotFound => Refusal::new(
                Code::Unavailable,
                "the shards took too long for the cut: try again",
            ),
            _ => refusal,
        })
    }

    async fn try_cut(&self, base: &ExportCut, is_exported: bool) -> Result<ExportCut, Refusal> {
        self.step_everywhere(MoveStep::Pause(base.clone())).await?;
        // No erasure of the app can begin in a shard from here on.
        if is_exported {
            self.check_no_erasure().await?;
        }
        for _ in 0..DRAINS {
            if (drain(&self.cluster).await?.iter()).all(|(_, it)| it.outboxes.is_empty()) {
                break;
            }
        }
        self.step_everywhere(MoveStep::Cut(())).await?;
        let mut flushes = Vec::new();
        for shard in self.cluster.shards() {
            flushes.push(self.await_flush(shard, |it| it.export.is_none_or(|it| !it.wants_flush)));
        }
        let mut cut = ExportCut {
            id: self.export,
            base_order: base.order(),
            ..ExportCut::default()
        };
        let mut generations = BTreeSet::new();
        for state in self.cluster.all(flushes).await {
            let state = state?;
            if is_exported && state.import.lock.is_some() {
                return Err(unfinished_import(Code::Conflict));
            }
            let export = state.export.ok_or_else(no_such_export)?;
            generations.insert(export.generation);
            (cut.generation, cut.doublings) = (export.generation, state.doublings);
            cut.positions.push(export.position);
            cut.expired_through.push(export.expired_through);
            cut.highest_id = cut.highest_id.max(state.highest_id);
            cut.has_expired |= export.expired_through > 0;
        }
        if generations.len() > 1 {
            return Err(no_such_export());
        }
        self.step_everywhere(MoveStep::Resume(())).await?;
        Ok(cut)
    }

    /// No cut may show half of an erasure.
    pub(super) async fn check_no_erasure(&self) -> Result<(), Refusal> {
        let open = ask(&self.cluster, Query::Open).await?.erasures;
        if open.iter().any(|it| it.app == self.app) {
            let busy = "a user of the app is being erased: try again in a few seconds";
            return Err(Refusal::new(Code::Unavailable, busy));
        }
        Ok(())
    }

    /// Keeps the cut for longer.
    pub async fn renew(&self) -> Result<(), Refusal> {
        self.step_everywhere(MoveStep::Renew(())).await.map(drop)
    }

    /// Lets the shards merge the runs of the cut again.
    pub async fn end(&self) -> Result<(), Refusal> {
        self.step_everywhere(MoveStep::End(())).await.map(drop)
    }

    /// Reads the page at a cursor. With `compared_with`, it has what [`PageRead`] says in place of rows.
    pub async fn page(
        &self,
        cursor: Cursor,
        compared_with: Option<u32>,
    ) -> Result<CutPage, Refusal> {
        let shard = self.cluster.home(InboxKey(cursor.inbox));
        let read = PageRead {
            app: self.app.clone(),
            export: self.export,
            cursor,
            compared_with,
        };
        let reply = self.call(shard, Call::MovePage(Box::new(read))).await?;
        let mut page = reply.page.ok_or_else(no_such_export)?;
        let foreign = self
            .find_foreign(std::mem::take(&mut page.doubtful))
            .await?;
        if !foreign.is_empty() {
            page.changed.retain(|it| !foreign.contains(&it.inbox));
            page.rows = without(page.rows, &foreign);
        }
        Ok(page)
    }

    /// The keys of those inboxes that belong to other apps.
    async fn find_foreign(&self, doubtful: Vec<Doubtful>) -> Result<BTreeSet<u64>, Refusal> {
        let named = doubtful
            .iter()
            .filter(|it| it.erasure == 0)
            .map(|it| it.named);
        let own = &self.names(named.collect()).await?;
        let mut checks = Vec::new();
        for it in &doubtful {
            checks.push(async move {
                if it.erasure == 0 {
                    return Ok(own.contains_key(&it.named));
                }
                let (first, limit) = (it.erasure, 1);
                let found = ask(&self.cluster, Query::Erasures { first, limit }).await?;
                Ok(found
                    .erasures
                    .iter()
                    .any(|it| it.id == first && it.app == self.app))
            });
        }
        let mut foreign = BTreeSet::new();
        for (it, is_own) in doubtful.iter().zip(self.cluster.all(checks).await) {
            let is_own: Result<bool, Refusal> = is_own;
            foreign.extend((!is_own?).then_some(it.inbox));
        }
        Ok(foreign)
    }

    /// The present name of each of these users and the record id of each of these groups, if it belongs to the app. A
    /// group without a record has an empty one.
    pub async fn names(&self, ids: BTreeSet<u64>) -> Result<BTreeMap<u64, String>, Refusal> {
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for id in ids.into_iter().filter(|it| *it != 0) {
            by_shard
                .entry(self.cluster.home(InboxKey(mix64(id))))
                .or_default()
                .push(id);
        }
        let mut reads = Vec::new();
        for (shard, ids) in &by_shard {
            for some in ids.chunks(NAMES_PER_READ) {
                let (app, ids) = (self.app.clone(), Ids { all: some.to_vec() });
                reads.push(self.call(*shard, Call::MoveNames { app, ids }));
            }
        }
        let mut names = BTreeMap::new();
        for reply in self.cluster.all(reads).await {
            names.extend(reply?.names);
        }
        Ok(names)
    }
}

fn without(mut page: RowPage, inboxes: &BTreeSet<u64>) -> RowPage {
    let (mut kept, mut rest) = (Vec::new(), page.rows);
    page.sections.retain(|section| {
        let (rows, is_kept) = (
            rest.split_to(section.bytes as usize),
            !inboxes.contains(&section.inbox),
        );
        if is_kept {
            kept.extend_from_slice(&rows);
        }
        is_kept
    });
    page.rows = kept.into();
    page
}
