//! Imports an export. The order is [`check`](Move::check), [`lock`](Move::lock), a [`review`](Move::review) of each page
//! of a cut of this cluster, [`store`](Move::store) for each page of the export, and [`unlock`](Move::unlock).

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    ids::{InboxKey, ShardId, UserId},
};

use super::Move;
use crate::features::app_move::read::{MAX_DISCARDED, no_such_import};
use crate::features::erasure::procedure::drain;
use crate::rpc::service::app_move::{Changed, MoveReply, RowPage};
use crate::runtime::file_sweep::Service;
use crate::schema::command::app_move::{
    Ending, Inboxes, MaskList, MoveStep, Section, Sections, Stage,
};
use crate::schema::rows::app_move::{AppImport, ExportCut, Lock};

/// A command takes no further section beyond these, because the shard's other requests wait for it.
const COMMAND_ROWS: u32 = 2_048;
const COMMAND_BYTES: u32 = 256 << 10;
const COMMAND_SECTIONS: usize = 256;
const DISCARDED_PER_COMMAND: usize = 16;

/// What becomes of the inboxes and groups that were written to in this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// They are only counted.
    Count,
    /// They are discarded, so that the import can store them anew.
    Discard,
}

/// How many users and groups an import has to replace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replaced {
    /// The users.
    pub users: u64,
    /// The groups.
    pub groups: u64,
}

fn conflict<T>(message: &str) -> Result<T, Refusal> {
    Err(Refusal::new(Code::Conflict, message))
}

impl<C: Service> Move<C> {
    async fn states(&self) -> Result<Vec<MoveReply>, Refusal> {
        let mut states = Vec::new();
        for shard in self.cluster.shards() {
            states.push(self.state(shard));
        }
        self.cluster.all(states).await.into_iter().collect()
    }

    /// Whether the export is stored whole and only some shards are unlocked. Users may have written to those since.
    pub async fn is_partly_unlocked(&self) -> Result<bool, Refusal> {
        let (locked, open): (Vec<_>, Vec<_>) =
            (self.states().await?.into_iter()).partition(|it| it.import.lock.is_some());
        let awaits_unlock = |it: &MoveReply| {
            it.import.locked_for() == Some(self.export)
                && it.import.has_changed
                && it.import.locked_in == it.generation
        };
        Ok(
            locked.iter().any(awaits_unlock)
                && open.iter().any(|it| it.import.begun == self.export),
        )
    }

    /// Refuses an import whose confirmed steps a restore or a loss of data may have taken.
    pub async fn check_nothing_lost(&self) -> Result<(), Refusal> {
        let states = self.states().await?;
        (states.iter().filter(|it| it.import.lock.is_some()))
            .try_for_each(|it| it.import.check_nothing_lost(it.generation))
    }

    /// What the shards know of the app's imports. It counts as locked until the last shard is unlocked.
    pub async fn import_state(&self) -> Result<AppImport, Refusal> {
        let imports = Vec::from_iter(self.states().await?.into_iter().map(|it| it.import));
        let newest = imports
            .iter()
            .max_by_key(|it| (it.has_changed, it.begun_order));
        Ok(AppImport {
            finished_order: imports
                .iter()
                .map(|it| it.finished_order)
                .min()
                .unwrap_or(0),
            lock: imports.iter().find_map(|it| it.lock.clone()),
            ..newest.cloned().unwrap_or_default()
        })
    }

    /// Refuses an export that cannot follow the app's earlier imports, and otherwise returns their state.
    pub async fn check(&self, cut: &ExportCut) -> Result<AppImport, Refusal> {
        if self.state(ShardId(1)).await?.generation == cut.generation {
            return conflict("this cluster has written the export: name the other one with --api");
        }
        let earlier = self.import_state().await?;
        // Under a lock, an erasure cannot finish.
        if earlier.lock.is_none() {
            self.check_no_erasure().await?;
        }
        let is_same_source = earlier.source == cut.generation;
        if is_same_source && cut.order() < earlier.begun_order {
            return conflict(
                "a later export of this app was imported already, and this one would undo it",
            );
        }
        if cut.base_order != 0 && !(is_same_source && earlier.finished_order >= cut.base_order) {
            return conflict(
                "this export continues one that is not imported here: import that one first",
            );
        }
        Ok(earlier)
    }

    /// Refuses the app's commands in every shard. Returns whether it has users, who may be connected.
    pub async fn lock(&self, mut lock: Lock) -> Result<bool, Refusal> {
        lock.cut.positions.truncate(1);
        lock.cut.expired_through.clear();
        let replies = self.step_everywhere(MoveStep::Lock(lock)).await?;
        Ok(replies.iter().any(|it| it.has_users))
    }

    /// Counts or discards the `changed` inboxes of a page that was compared with the export's generation. Without an export,
    /// all are changed, and discarding them removes an unfinished import.
    pub async fn review(
        &self,
        cut: Option<&ExportCut>,
        changed: &[Changed],
        written: Written,
    ) -> Result<Replaced, Refusal> {
        // What an erasure has left stays until an export has that user, so that each import finds it.
        let changed = changed.iter().filter(|it| !it.is_left_by_erasure());
        let changed = &Vec::from_iter(changed.copied());
        if cut.is_some_and(|it| it.base_order != 0) && changed.iter().any(|it| it.was_imported) {
            return conflict(
                "imported conversations have changed in this cluster, and this export has only their end: import the whole export again with --replace, and then this one",
            );
        }
        if written == Written::Discard && !changed.is_empty() {
            self.discard(changed).await?;
        }
        let groups = changed.iter().filter(|it| it.group != 0).count() as u64;
        let users = changed.len() as u64 - groups;
        Ok(Replaced { users, groups })
    }

    /// Deletes inboxes and groups with their files.
    async fn discard(&self, changed: &[Changed]) -> Result<(), Refusal> {
        // An abort must fail from here on, because the deletion of files takes no step.
        let groups = Vec::from_iter(changed.iter().map(|it| it.group).filter(|it| *it != 0));
        self.step_everywhere(MoveStep::Discard(Inboxes {
            groups,
            ..Inboxes::default()
        }))
        .await?;
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for it in changed {
            if it.user != 0 {
                self.cluster.delete_media(UserId(it.user), 0).await?;
            }
            let shard = self.cluster.home(InboxKey(it.inbox));
            by_shard
                .entry((shard, it.position))
                .or_default()
                .push(it.inbox);
        }
        for ((shard, found_at), keys) in by_shard {
            for keys in keys.chunks(MAX_DISCARDED) {
                let mut steps = Vec::new();
                for keys in keys.chunks(DISCARDED_PER_COMMAND).map(<[u64]>::to_vec) {
                    let inboxes = Inboxes {
                        keys,
                        found_at,
                        groups: Vec::new(),
                    };
                    steps.push(self.step(shard, MoveStep::Discard(inboxes), Bytes::new()));
                }
                self.cluster
                    .all(steps)
                    .await
                    .into_iter()
                    .try_for_each(|it| it.map(drop))?;
                self.await_flush(shard, |it| !it.is_busy).await?;
            }
        }
        Ok(())
    }

    /// Deletes the inbox and the files of a user whom no erasure can take. The export's id must be new.
    pub async fn delete_user(&self, user: UserId) -> Result<(), Refusal> {
        self.lock(Lock::default()).await?;
        let inbox = Changed {
            inbox: user.key().0,
            user: user.0,
            position: u64::MAX,
            ..Changed::default()
        };
        self.discard(&[inbox]).await?;
        self.unlock(false).await
    }

    /// Deletes the app's reports. Those that the source has not resolved are in the export.
    pub async fn delete_reports(&self) -> Result<(), Refusal> {
        while (self
            .step_everywhere(MoveStep::DeleteReports(()))
            .await?
            .iter())
        .any(|it| it.is_busy)
        {}
        Ok(())
    }

    /// Stores a page. The pages of one part must be stored in their order.
    pub async fn store(&self, RowPage { sections, mut rows }: RowPage) -> Result<(), Refusal> {
        if sections.iter().map(|it| u64::from(it.bytes)).sum::<u64>() != rows.len() as u64 {
            return Err(Refusal::new(
                Code::InvalidArgument,
                "the export's rows are damaged",
            ));
        }
        let mut sections = sections.into_iter().peekable();
        while let Some(first) = sections.next() {
            let shard = self.cluster.home(InboxKey(first.inbox));
            let (mut count, mut bytes, mut all) = (first.rows, first.bytes, vec![first]);
            // A command does not see its own writes, which the rest of an inbox's state has to read.
            let joins = |it: &Section| {
                self.cluster.home(InboxKey(it.inbox)) == shard
                    && (it.stage() != Stage::State || it.opening.is_some())
            };
            while count < COMMAND_ROWS
                && bytes < COMMAND_BYTES
                && all.len() < COMMAND_SECTIONS
                && let Some(next) = sections.next_if(joins)
            {
                (count, bytes) = (count.saturating_add(next.rows), bytes + next.bytes);
                all.push(next);
            }
            self.store_at(shard, Sections { all }, rows.split_to(bytes as usize))
                .await?;
        }
        Ok(())
    }

    async fn store_at(
        &self,
        home: ShardId,
        sections: Sections,
        rows: Bytes,
    ) -> Result<(), Refusal> {
        loop {
            let reply = self
                .step(home, MoveStep::Store(sections.clone()), rows.clone())
                .await?;
            if reply.outdated.is_empty() && reply.masks.is_empty() {
                return Ok(());
            }
            if !reply.outdated.is_empty() {
                self.discard(&reply.outdated).await?;
            }
            if !reply.masks.is_empty() {
                // Only the home tells whether the masks are needed, so it takes them last.
                let (masks, mut others) =
                    (MoveStep::Mask(MaskList { masks: reply.masks }), Vec::new());
                for shard in self.cluster.shards().into_iter().filter(|it| *it != home) {
                    others.push(self.step(shard, masks.clone(), Bytes::new()));
                }
                self.cluster
                    .all(others)
                    .await
                    .into_iter()
                    .try_for_each(|it| it.map(drop))?;
                self.step(home, masks, Bytes::new()).await?;
            }
        }
    }

    /// Lets the shards apply the app's commands again. Only a complete import can be continued by a later export.
    pub async fn unlock(&self, is_complete: bool) -> Result<(), Refusal> {
        // The claims of push tokens may be on their way.
        drain(&self.cluster).await?;
        let ending = if is_complete {
            Ending::Complete
        } else {
            Ending::Deleted
        };
        self.step_everywhere(MoveStep::Unlock(ending.into()))
            .await
            .map(drop)
    }

    /// Ends an import that has changed nothing, and refuses to end any other.
    pub async fn abort(&self) -> Result<(), Refusal> {
        if self.import_state().await?.has_changed {
            return Err(no_such_import());
        }
        self.step_everywhere(MoveStep::Unlock(Ending::Aborted.into()))
            .await
            .map(drop)
    }
}
