//! Applies committed entries to the state machine and writes their rows, on every replica. Only the
//! leader acts on the resulting effects.
//!
//! A step ends after the command that reaches `step_rows`, so a long entry takes several. Each command is atomic, and
//! a flush is an entry of its own, so the state between two steps is as valid as that between two entries.

use bytes::Bytes;
use chat_proto::ids::ShardId;

use crate::base::plant::is_planted;
use crate::base::rules::Rules;
use crate::replication::placement::map::ShardMap;
use crate::replication::replica::{Committed, Content};
use crate::replication::store::{ShardStore, Unreadable, Write};
use crate::runtime::interface::Effect;
use crate::runtime::replica_state::ReplicaState;
use crate::runtime::replica_state::unfinished::Unfinished;
use crate::runtime::shared::Shared;
use crate::runtime::state_machine::Run;
use crate::runtime::work::ROW_BYTES;
use crate::schema::command::{self, Batch, Command, Item};
use crate::schema::rows::erasure;
use crate::schema::settings::Settings;
use crate::shard::effects::{Effects, Notice};
use crate::shard::leader::tail_cache::TailCache;
use crate::shard::settings::placed;

/// The commands that one step has run.
struct Step {
    effects: Vec<Effects>,
    /// The items of the batch that are done.
    done: usize,
    rows: usize,
}

/// The outcome of one step of an entry.
pub(crate) enum Applied {
    /// The entry was not applied: it waits for a flush, or the shard has stopped.
    Not,
    /// The entry was not applied, because it needs a row from the disk.
    Uncached,
    /// The entry holds no command.
    Nothing,
    /// Commands of the entry have run, and each had its effects.
    Ran {
        batch: Batch,
        effects: Vec<Effects>,
        /// Whether a flush was among the commands.
        froze: bool,
        /// The shard has given up half of its keys.
        has_split: bool,
    },
}

impl<S: ShardStore> ReplicaState<S> {
    /// Applies a step of the next entry. Unless `blocks` is set, an ordinary one does not wait for the disk.
    pub(crate) fn apply(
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
        let unfinished = self.unfinished.take();
        let earlier_rows = unfinished.as_ref().map(|it| it.rows);
        let mut batch = match unfinished.map_or_else(|| command::decode(payload), |it| Ok(it.rest))
        {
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
        debug_assert!(
            batch.items.len() == 1
                || !batch
                    .items
                    .iter()
                    .flatten()
                    .any(|it| matches!(it.command, Command::Split(_))),
            "a Split shares its entry"
        );
        if let Some(map) = split
            .as_ref()
            .filter(|it| self.id.0 <= it.count() / 2 && self.forked_epoch < it.epoch)
            && !is_planted!(SplitsWithoutChild)
        {
            self.awaits_child = Some(map.epoch);
            self.replica.announce_commit();
            shared.effects().push(Effect::Fork {
                shard: self.id,
                child: ShardId(self.id.0 + map.count() / 2),
            });
            return Ok(Applied::Not);
        }
        let changes_members = matches!(entry.content, Content::Members(_));
        let blocks = blocks || changes_runs(&batch) || changes_members;
        // A change of members or runs takes one step, so that its follow-up work cannot come between the commands.
        let mut commands = batch.items.iter().flatten().map(|it| &it.command);
        let max_rows = if changes_members || commands.any(Command::changes_runs) {
            usize::MAX
        } else {
            shared.settings.step_rows
        };
        let Some(Step {
            effects,
            done,
            rows,
        }) = self.run(shared, &batch, position, payload, max_rows, blocks)?
        else {
            self.unfinished = earlier_rows.map(|rows| Unfinished { rest: batch, rows });
            return Ok(Applied::Uncached);
        };
        let rows = rows + earlier_rows.unwrap_or(0);
        shared.counters.largest_entry_rows = shared.counters.largest_entry_rows.max(rows);
        self.unfinished = Unfinished::after(&mut batch, done, rows);
        if changes_members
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
            shared.channel_tails = TailCache::default();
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
        let old = crate::schema::rows::settings::current(self.replica.store())?;
        Ok(old
            .filter(|it| it.epoch + 1 == split.epoch && self.id.0 != 0)
            .map(|it| it.map().doubled()))
    }

    /// Steps commands and writes their rows. Returns `None` if they need the disk and must not block.
    fn run(
        &mut self,
        shared: &mut Shared,
        batch: &Batch,
        position: u64,
        payload: &Bytes,
        max_rows: usize,
        blocks: bool,
    ) -> Result<Option<Step>, Unreadable> {
        let mut run = Run::new(self.replica.store(), &mut self.cache).blocking(blocks);
        let mut effects = Vec::with_capacity(batch.items.len());
        let done = run.entry(self.id, position, payload, batch, max_rows, |it| {
            effects.push(std::mem::take(it))
        });
        if run.missed_cache() {
            return Ok(None);
        }
        let done = done?;
        let writes = finish(run, shared);
        let rows = writes.len();
        self.write(position, writes);
        for effects in &effects {
            take_settings(&mut self.settings, effects);
        }
        Ok(Some(Step {
            effects,
            done,
            rows,
        }))
    }

    /// Applies entries up to `committed` as one batch and discards their effects, so that a row which several entries
    /// change is written once. Returns the last applied index. An entry that changes runs, cannot be applied or starts
    /// this replica's term as leader is left to [`Self::apply`], as is the rest of a long one. Returns `None`, and
    /// applies nothing, if an entry needs the disk and must not block.
    pub(super) fn follow(
        &mut self,
        shared: &mut Shared,
        committed: u64,
        blocks: bool,
    ) -> Result<Option<u64>, Unreadable> {
        assert!(committed > self.applied, "there is nothing to follow");
        let leads_in = self.replica.is_leader().then(|| self.replica.term());
        let mut run = Run::new(self.replica.store(), &mut self.cache).blocking(blocks);
        let mut last = self.applied;
        let mut payloads = 0;
        let mut settings = None;
        while last < committed && payloads + run.rows() * ROW_BYTES < shared.run_bytes() {
            let entry = self.replica.committed(last + 1);
            if leads_in == Some(entry.term) {
                break;
            }
            match &entry.content {
                Content::Nothing => {}
                Content::Members(_) | Content::Unknown => break,
                Content::Commands(payload) => {
                    let batch = command::decode(payload).ok();
                    let Some(mut batch) = batch.filter(|batch| !changes_runs(batch)) else {
                        break;
                    };
                    shared.panic_context.apply(entry.position);
                    let before = run.rows();
                    let max_rows = shared.settings.step_rows;
                    let done = run.entry(
                        self.id,
                        entry.position,
                        payload,
                        &batch,
                        max_rows,
                        |effects| {
                            take_settings(&mut settings, effects);
                        },
                    );
                    if run.missed_cache() {
                        return Ok(None);
                    }
                    self.unfinished = Unfinished::after(&mut batch, done?, run.rows() - before);
                    if self.unfinished.is_some() {
                        break;
                    }
                }
            }
            payloads += entry.payload_bytes();
            last = entry.position;
        }
        shared.apply_bytes = shared.apply_bytes.saturating_sub(payloads);
        let writes = finish(run, shared);
        self.write(last + u64::from(self.unfinished.is_some()), writes);
        if settings.is_some() {
            self.settings = settings;
        }
        Ok(Some(last))
    }

    fn write(&mut self, position: u64, writes: Vec<Write>) {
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
        shared.effects().push(Effect::Flush { shard, position });
        true
    }
}

/// Ends a step, and counts its rows against the poll's budget.
fn finish<S: ShardStore>(run: Run<'_, S>, shared: &mut Shared) -> Vec<Write> {
    let counters = &mut shared.counters;
    counters.largest_command_rows = counters.largest_command_rows.max(run.largest_command_rows);
    let writes = run.finish();
    counters.largest_step_rows = counters.largest_step_rows.max(writes.len());
    let values = writes.iter().filter_map(|it| it.value.as_ref());
    let bytes = values.map(|it| it.header.len()).sum();
    counters.largest_step_bytes = counters.largest_step_bytes.max(bytes);
    shared.apply_bytes = shared.apply_bytes.saturating_sub(writes.len() * ROW_BYTES);
    writes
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

/// Whether a batch changes runs. An Erase counts too, because it can ask for a flush and for rewrites.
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
