//! Applies committed entries to the state machine and writes their rows, on every replica. Only the
//! leader acts on the resulting effects.

use bytes::Bytes;
use chat_proto::ids::ShardId;

use super::replica_state::ReplicaState;
use crate::{
    command::{self, Batch, Command, Item, settings::Settings},
    features::caches::Caches,
    host::{interface::Effect, shared::Shared},
    placement::map::ShardMap,
    plant::is_planted,
    replica::{Committed, Content},
    rows::erasure,
    shard::{
        effects::{Effects, Notice},
        run::Run,
        settings::placed,
    },
    store::{Rules, ShardStore, Unreadable, Write},
};

/// What one row counts against a poll's apply budget. Writing it takes as long as this many bytes of a
/// body.
pub(super) const ROW_BYTES: usize = 512;

/// The most bytes of payloads, and of rows by [`ROW_BYTES`], that a follower applies as one batch. The
/// rows are in memory twice meanwhile.
pub(super) const RUN_BYTES: usize = 512 * 1024;

/// The outcome of applying one entry.
pub(in crate::host) enum Applied {
    /// The entry was not applied: it waits for a flush, or the shard has stopped.
    Not,
    /// It was not applied, because it needs a row from the disk.
    Uncached,
    /// It holds no command.
    Nothing,
    /// Its commands have run, and each had its effects.
    Ran {
        batch: Batch,
        effects: Vec<Effects>,
        /// A flush was among them.
        froze: bool,
        /// The shard has given up half of its keys.
        has_split: bool,
    },
}

impl<S: ShardStore> ReplicaState<S> {
    /// Applies the next entry of the log. Unless `blocks` is set, an ordinary one does not wait for the disk.
    pub(in crate::host) fn apply(
        &mut self,
        shared: &mut Shared,
        entry: &Committed,
        blocks: bool,
    ) -> Result<Applied, Unreadable> {
        let position = entry.position;
        assert_eq!(
            position,
            self.applied + 1,
            "entries are applied out of order"
        );
        let payload = match &entry.content {
            Content::Commands(payload) | Content::Members(payload) => payload,
            Content::Nothing => return Ok(Applied::Nothing),
            Content::Unknown => {
                self.stop(format!(
                    "log index {position} changes the members of the shard in a way that this chatd does not support: start the newer version that wrote it"
                ));
                return Ok(Applied::Not);
            }
        };
        let batch = match command::decode(payload) {
            Ok(batch) => batch,
            Err(error) => {
                self.stop(format!("position {position}: {error}"));
                return Ok(Applied::Not);
            }
        };
        let froze = flushes(&batch);
        if froze && !self.freeze(shared, position, batch.rules) {
            return Ok(Applied::Not);
        }
        let split = self.split_in(&batch)?;
        if let Some(map) = split
            .as_ref()
            .filter(|it| self.id.0 <= it.count() / 2 && self.forked_epoch < it.epoch)
            && !is_planted!(SplitsWithoutChild)
        {
            self.awaits_child = Some(map.epoch);
            self.replica.announce_commit();
            shared.effects.push(Effect::Fork {
                shard: self.id,
                child: ShardId(self.id.0 + map.count() / 2),
            });
            return Ok(Applied::Not);
        }
        let blocks = blocks || changes_runs(&batch) || matches!(entry.content, Content::Members(_));
        let Some(effects) = self.run(shared, &batch, position, payload, blocks)? else {
            return Ok(Applied::Uncached);
        };
        if matches!(entry.content, Content::Members(_))
            && let Some(placement) = placed(self.replica.store())?
            && let Err(refused) = self.replica.reconfigure(placement)
        {
            self.stop(refused.to_string());
        }
        if froze && erasure::load_state(self.replica.store())?.emptied_at == position {
            self.hide_inboxes()?;
        }
        if split.is_some() {
            self.hide_other_half()?;
        }
        if erases(&batch) || split.is_some() {
            shared.caches = Caches::default();
        }
        if !froze && changes_runs(&batch) || split.is_some() {
            self.compaction_applied(shared)?;
        }
        Ok(Applied::Ran {
            batch,
            effects,
            froze,
            has_split: split.is_some(),
        })
    }

    /// The new map, if the entry makes this shard give up half of its keys.
    fn split_in(&self, batch: &Batch) -> Result<Option<ShardMap>, Unreadable> {
        let [
            Some(Item {
                command: Command::Split(split),
                ..
            }),
        ] = &batch.items[..]
        else {
            return Ok(None);
        };
        let old = crate::shard::settings::current(self.replica.store())?;
        Ok(old
            .filter(|it| it.epoch + 1 == split.epoch && self.id.0 != 0)
            .map(|it| it.map().doubled()))
    }

    /// Steps the commands, and writes their rows. Returns `None` if they need the disk and must not block.
    fn run(
        &mut self,
        shared: &mut Shared,
        batch: &Batch,
        position: u64,
        payload: &Bytes,
        blocks: bool,
    ) -> Result<Option<Vec<Effects>>, Unreadable> {
        let mut run = Run::new(self.replica.store(), &mut self.cache).blocking(blocks);
        let effects = run.entry(self.id, position, payload, batch);
        if run.missed_cache() {
            return Ok(None);
        }
        let (effects, writes) = (effects?, run.finish());
        self.write(shared, position, writes);
        for effects in &effects {
            take_settings(&mut self.settings, effects);
        }
        Ok(Some(effects))
    }

    /// Applies entries up to `committed` as one batch and discards their effects, so that a row which
    /// several entries change is written once. Returns the last applied index. An entry that changes
    /// runs, cannot be applied or starts this replica's term as leader is left to [`Self::apply`].
    /// Returns `None`, and applies nothing, if an entry needs the disk and must not block.
    pub(super) fn follow(
        &mut self,
        shared: &mut Shared,
        committed: u64,
        blocks: bool,
    ) -> Result<Option<u64>, Unreadable> {
        assert!(committed > self.applied, "there is nothing to follow");
        let leads_in = self.replica.is_leader().then(|| self.replica.term());
        let mut run = Run::new(self.replica.store(), &mut self.cache).blocking(blocks);
        let (mut last, mut payloads, mut settings) = (self.applied, 0, None);
        while last < committed && payloads + run.rows() * ROW_BYTES < RUN_BYTES {
            let entry = self.replica.committed(last + 1);
            if leads_in == Some(entry.term) {
                break;
            }
            match &entry.content {
                Content::Nothing => {}
                Content::Members(_) | Content::Unknown => break,
                Content::Commands(payload) => {
                    let batch = command::decode(payload).ok();
                    let Some(batch) = batch.filter(|batch| !changes_runs(batch)) else {
                        break;
                    };
                    shared.panic_context.apply(entry.position);
                    let ran = run.entry_with(self.id, entry.position, payload, &batch, |effects| {
                        take_settings(&mut settings, effects);
                    });
                    if run.missed_cache() {
                        return Ok(None);
                    }
                    ran?;
                }
            }
            payloads += entry.payload_bytes();
            last = entry.position;
        }
        shared.apply_bytes = shared.apply_bytes.saturating_sub(payloads);
        let writes = run.finish();
        self.write(shared, last, writes);
        if settings.is_some() {
            self.settings = settings;
        }
        Ok(Some(last))
    }

    fn write(&mut self, shared: &mut Shared, position: u64, writes: Vec<Write>) {
        let bytes = writes.len() * ROW_BYTES;
        shared.apply_bytes = shared.apply_bytes.saturating_sub(bytes);
        if !writes.is_empty() {
            self.replica.store_mut().apply(position, writes);
        }
    }

    /// Freezes the memtable. Returns false if two frozen memtables already wait, which blocks this
    /// entry and all later ones.
    fn freeze(&mut self, shared: &mut Shared, position: u64, rules: Rules) -> bool {
        // After a restart, the first entry to apply is the flush that has already completed.
        if position <= self.replica.store().flushed() + 1 {
            return true;
        }
        if !self.replica.store_mut().freeze(position, rules) {
            self.flushes.block();
            return false;
        }
        self.flushes.began();
        let shard = self.id;
        shared.effects.push(Effect::Flush { shard, position });
        true
    }
}

fn flushes(batch: &Batch) -> bool {
    let mut commands = batch.items.iter().flatten().map(|item| &item.command);
    commands.any(|command| {
        matches!(
            command,
            Command::Flush(_) | Command::Cut(_) | Command::Split(_)
        )
    })
}

fn erases(batch: &Batch) -> bool {
    let mut items = batch.items.iter().flatten();
    items.any(|item| matches!(item.command, Command::Erase(_)))
}

/// An Erase counts too, because it can ask for a flush and for rewrites.
pub(super) fn changes_runs(batch: &Batch) -> bool {
    let mut items = batch.items.iter().flatten();
    items.any(|item| item.command.changes_runs() || matches!(item.command, Command::Erase(_)))
}

fn take_settings(settings: &mut Option<Settings>, effects: &Effects) {
    for notice in &effects.notices {
        if let Notice::Settings(new) = notice {
            *settings = Some(new.clone());
        }
    }
}
