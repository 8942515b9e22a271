//! The final check. After all faults are healed and users stop sending, the cluster must become idle, every
//! acknowledged message must be in place, and all replicas must be equal.

use super::*;
use crate::{changes, group};

/// Everybody has everything after so long.
pub(super) const SETTLES_MS: u64 = 30_000;

impl World {
    pub(super) fn come_to_rest(&mut self) {
        trace::heading("all nodes are healthy from here on, and nothing new is said");
        self.heal();
        self.until(SETTLES_MS, false, |world| world.unsettled());
        self.happened
            .times(Event::InGroup, group::compare(&self.people).unwrap());
        for (from, sender) in (0..).zip(&self.people) {
            for (&(to, number), msg_id) in sender.sent.range(..(PEOPLE, 0)) {
                let (message, receiver) = ((from, to, number), &self.people[to as usize]);
                let is_dropped =
                    !receiver.heard.contains_key(&message) && changes::may_drop(message);
                let must_drop = changes::with(|record| record.must_drop.contains(&message));
                assert!(
                    is_dropped || !must_drop,
                    "rule 12: p{to} has a message of p{from} despite a block"
                );
                self.happened.times(Event::Blocked, must_drop.into());
                for person in [sender, receiver]
                    .into_iter()
                    .take(2 - usize::from(is_dropped))
                {
                    assert!(
                        person.heard.get(&message) == Some(msg_id),
                        "rule 8: SENT named another msgId than message {number} of p{from} to p{to} has"
                    );
                }
            }
        }
    }

    fn unsettled(&self) -> Option<String> {
        for (from, sender) in (0..).zip(&self.people) {
            if !sender.is_quiet() {
                return Some(format!("rule 10: a request of p{from} is never answered"));
            }
            for to in 0..PEOPLE {
                let count = sender.sent_to(to);
                for who in [from, to] {
                    let has = self.people[who as usize]
                        .last
                        .get(&(from, to))
                        .copied()
                        .unwrap_or(0);
                    let is_dropped = |number| who == to && changes::may_drop((from, to, number));
                    if has > count || !(has + 1..=count).all(is_dropped) {
                        return Some(format!(
                            "rule 1: p{who} has {has} of {count} messages of p{from} to p{to}"
                        ));
                    }
                }
            }
        }
        if let Some(wrong) = self.people.iter().find_map(Person::wrong_copy) {
            return Some(wrong);
        }
        if !self.marks_agree() {
            return Some("rule 5: at rest marks are not what was acknowledged".into());
        }
        group::compare(&self.people)
            .err()
            .map(|wrong| format!("rule 6: {wrong}"))
    }

    /// Rules 1 and 2: a second device of each person is given the whole inbox, and it is what the first one was given.
    pub(super) fn read_on_new_devices(&mut self) {
        trace::heading("everybody reads everything on a new device");
        (0..self.people.len()).for_each(|who| self.disconnect(who));
        if self.scenario.has(Fault::Blackout) {
            self.black_out();
        }
        self.away = None;
        let second = self
            .people
            .iter()
            .map(|it| it.with_another_device(&self.scenario))
            .collect();
        let first = std::mem::replace(&mut self.people, second);
        self.until(SETTLES_MS, false, |world| {
            let mut pairs = first.iter().zip(&world.people);
            let who =
                pairs.position(|(first, second)| first.history.given != second.history.given)?;
            Some(format!(
                "rule 2: a new device of p{who} is not given what the first one was"
            ))
        });
        self.until(SETTLES_MS, false, |world| {
            world.people.iter().find_map(Person::wrong_copy)
        });
        first
            .iter()
            .zip(&self.people)
            .for_each(|(first, second)| first.compare_copies(second));
        (0..self.people.len()).for_each(|who| self.disconnect(who));
        self.people = first;
    }

    /// The nodes with a copy of a shard, but for one whose disk rots.
    pub(super) fn whole_copies(&self, shard: ShardId) -> impl Iterator<Item = &Process> {
        let all = self.placed[usize::from(shard.0)]
            .iter()
            .map(|at| &self.nodes[*at]);
        all.filter(|node| !node.rots)
    }

    fn unfinished(&self, shard: ShardId) -> Option<String> {
        let copies: Vec<_> = self
            .whole_copies(shard)
            .map(|node| node.status(shard))
            .collect();
        let far = |at: usize| copies[at].as_ref().map(|it| (it.applied, it.flushed));
        if (0..copies.len()).any(|at| far(at).is_none() || far(at) != far(0)) {
            return Some(format!("rest: a copy of shard {shard} never catches up"));
        }
        let runs = |node: &Process| -> Option<Vec<_>> {
            let is_idle = node.worker(shard)?.layout(shard)?.next_merge().is_none();
            let runs = node.store(shard).filter(|_| is_idle)?.runs();
            Some(runs.iter().map(|run| run.id).collect())
        };
        let runs: Vec<_> = self.whole_copies(shard).map(runs).collect();
        if runs.iter().any(|it| it.is_none() || *it != runs[0]) {
            return Some(format!(
                "rest: the runs of shard {shard} never agree\n{runs:?}"
            ));
        }
        let waits = copies.iter().flatten().any(|it| it.outbox_entries > 0);
        waits.then(|| format!("rest: an outbox of shard {shard} never empties"))
    }

    /// Rule 2: the same log has written the same rows everywhere.
    pub(super) fn agree_on_every_row(&mut self) {
        let shards = (0..=self.map.count()).map(ShardId);
        self.until(SETTLES_MS, false, |world| {
            shards.clone().find_map(|shard| world.unfinished(shard))
        });
        for shard in shards {
            if self.scenario.doublings > 0 {
                self.check_division(shard);
            }
            let mut copies = self.whole_copies(shard).map(|node| node.rows(shard));
            let first = copies.next().unwrap();
            for other in copies {
                assert!(
                    other == first,
                    "rule 2: copies of shard {shard} have other rows\n{:?}",
                    first.iter().zip(&other).find(|(one, other)| one != other)
                );
            }
        }
    }
}
