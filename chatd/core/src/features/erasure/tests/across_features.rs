//! Tests the promises about deletion and erasure where they meet other features. Each scenario also runs
//! at feature level 3, whose results must stay as they were released.

mod deletion;
mod erasure;
mod files;
mod former_readers;
mod group_texts;
mod lasting;
mod moderation;
mod rare;
mod reactions;
mod rejoining;
mod reports;

use chat_proto::ids::{ClientId, ConversationId, MsgId};

use super::*;
use crate::base::level::Level;
use crate::base::rules::Rules;
use crate::features::messages;
use crate::replication::store::Write;
use crate::rpc::service;
use crate::runtime::fixtures::simulated::users::described;
use crate::runtime::fixtures::world::{member, remote};
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::command::blocks::Block;
use crate::schema::command::compaction::{Expire, Merge, RunName};
use crate::schema::command::groups::GroupOp;
use crate::schema::command::marks::Marks;
use crate::schema::command::messages::Send;
use crate::schema::command::mls::MlsOp;
use crate::schema::command::queues::{Endpoint, WebhookChange};
use crate::schema::rows::{self, Expiry, family};
use crate::schema::settings::Settings;
use crate::schema::settings::subscription::EventKind;

/// The result of a scenario at the levels 3 and 4. Level 5 must agree with 4.
fn at_both_levels<T: PartialEq + std::fmt::Debug>(scenario: impl Fn(&Shards) -> T) -> [T; 2] {
    let [three, four, five] = [3, 4, 5].map(|level| scenario(&Shards::at(level)));
    assert_eq!(four, five);
    [three, four]
}

fn people() -> [Person; 3] {
    ["alice", "bob", "carol"].map(person)
}

fn code(effects: &Effects) -> Result<(), Code> {
    match &effects.answer {
        Some(Answer::Refused(refusal)) => Err(refusal.code),
        _ => Ok(()),
    }
}

impl Shards {
    fn at(level: u32) -> Self {
        let mut world = World::with(Settings {
            level,
            ..World::new(4).settings
        });
        world.rules = Rules::written_at(Level(level));
        Self(RefCell::new(world))
    }

    fn finalize(&self) {
        self.finalize_at(4);
    }

    fn finalize_at(&self, level: u32) {
        for shard in self.shards() {
            let mut world = self.world();
            let settings = Settings {
                level,
                ..world.settings.clone()
            };
            world.apply(shard, settings, &Bytes::new());
        }
        self.world().rules = Rules::written_at(Level(level));
    }

    /// Runs a purge round, and writes what its rewrites make of the rows of the shards that take part.
    fn purge(&self) {
        self.world().settle();
        let ledger = run(ask(self, Query::Open)).ledger;
        run(purge(self, &ledger, true));
        for shard in self.shards() {
            let store = self.world().stores[&shard].clone();
            let redacted = store.rows().filter_map(|(key, row)| {
                let new = redact(key, &row.header, &Source(&store, row))?;
                Some((*key, new))
            });
            if rows::erasure::load_state(&store)
                .unwrap()
                .rewrites_next_flush
            {
                let mut rewritten = store.clone();
                rewritten.overwrite(redacted);
                self.world().replace(shard, rewritten);
            }
        }
    }

    fn stores(&self, text: &str) -> bool {
        let holds = |bytes: &[u8]| bytes.windows(text.len()).any(|it| it == text.as_bytes());
        let world = self.world();
        let mut rows = world.stores.values().flat_map(MemoryStore::rows);
        rows.any(|(_, row)| holds(&row.header) || row.body.as_deref().is_some_and(holds))
    }

    /// Expires everything in one shard. The store has no runs, so the rows are deleted.
    pub(super) fn expire(&self, home: InboxKey) {
        let (shard, mut world) = (self.home(home), self.world());
        let expire = Expire {
            number: rows::progress::progress(&world.stores[&shard])
                .unwrap()
                .number
                + 1,
            through: world.stores[&shard].applied(),
            ids_before_ms: 0,
        };
        world.apply(shard, expire, &Bytes::new());
        let keys = world.stores[&shard].rows().map(|(key, _)| *key);
        let expired = keys.filter(|it| family::of(it.family).unwrap().expiry == Expiry::WithRun);
        let deletions = expired.map(|key| Write { key, value: None }).collect();
        world.write(shard, deletions);
    }

    fn post(&self, who: &Person, group: GroupId, text: &str) -> i64 {
        let id = sent(self.world().send_group(who, group, text)).msg_id;
        self.world().settle();
        id
    }

    fn act(&self, who: &Person, to: u64, target: i64, verb: Verb, text: &str) -> Result<(), Code> {
        let effects = self.commit(who, to, target, verb, text);
        self.world().settle();
        code(&effects)
    }

    fn shown(&self, who: &Person, conversation: u64) -> Vec<String> {
        let events = self.world().inbox(who).into_iter();
        let events = events.map(|it| it.to_frame().unwrap());
        let is_message =
            |it: &frame::Event| matches!(it.what, Some(frame::event::What::Message(_)));
        let messages = events.filter(|it| it.conversation == conversation && is_message(it));
        messages.map(|it| described(&it)).collect()
    }

    /// Signs in with a token that is newer than every erasure so far.
    fn sign_in(&self, who: &Person) {
        assert_eq!(self.try_sign_in(who), Ok(()));
    }

    fn try_sign_in(&self, who: &Person) -> Result<(), Code> {
        let mut world = self.world();
        world.ts_ms += 10;
        let attach = Attach {
            app: who.app.into(),
            name: who.name.clone(),
            user: who.user().0,
            device: 1,
            // The token is also newer than an erasure under a clock that was a minute ahead.
            issued_ms: Some(world.ts_ms + 60_000),
            ..Attach::default()
        };
        let home = world.home(who.user().key());
        let answer = code(&world.apply(home, attach, &Bytes::new()));
        world.settle();
        answer
    }

    fn send_as(&self, from: &Person, to: &Person, id: ClientId, digest: u64) -> Result<(), Code> {
        let mut world = self.world();
        let send = Send {
            to_name: Some(to.name.clone()),
            digest,
            ..world.send_command(from, to.user().0, id)
        };
        code(&world.commit_send(&send, "text"))
    }

    fn create_encrypted(&self, owner: &Person, other: &Person, name: &str) -> GroupId {
        let mut world = self.world();
        let id = world.id();
        let op = GroupOp {
            name: name.into(),
            members: vec![member(other, frame::Role::Member)],
            mls: Some(MlsOp {
                device: 1,
                ..MlsOp::default()
            }),
            ..world.op_command(owner, GroupId::of(owner.user(), id), id, Kind::Created)
        };
        assert_eq!(code(&world.commit_op(&op)), Ok(()));
        world.settle();
        GroupId(op.group)
    }

    /// A group whose home is the shard of none of these users.
    fn group_apart(&self, owner: &Person, others: &[&Person]) -> GroupId {
        let homes = others.iter().chain([&owner]);
        let homes: Vec<_> = homes.map(|it| self.home(it.user().key())).collect();
        let mut groups = (0..100).map(|_| self.world().create(owner, others));
        let is_apart = |group: &GroupId| !homes.contains(&self.home(group.key()));
        groups.find(is_apart).unwrap()
    }
}
