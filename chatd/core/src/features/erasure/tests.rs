//! Runs the procedures against shards in memory. Outboxes deliver and shards flush only while a
//! procedure pauses, so a step that does not wait for them is caught.

mod across_features;
mod doubling;
mod rare_paths;

use std::{
    cell::{RefCell, RefMut},
    pin::pin,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use chat_proto::{
    body,
    error::{Code, Refusal},
    frame::{self, Body, group_change::Kind},
    ids::{GroupId, InboxKey, ShardId, UserId},
};
use logstore_types::erase::RowSource;
use prost::Message as _;

use super::procedure::*;
use crate::replication::store::memory::MemoryStore;
use crate::replication::store::{Key, ReadRows as _, Row, ShardStore as _};
use crate::rpc::service::erasure::{Found, Query};
use crate::rpc::service::{Call, Reply};
use crate::runtime::fixtures::world::{Person, World, person, refused, sent};
use crate::schema::command::attach::Attach;
use crate::schema::command::compaction::Flush;
use crate::schema::command::erasure::Erasure;
use crate::schema::command::operations::Operation;
use crate::schema::rows::action::{Action, Verb};
use crate::schema::rows::{erasure, group, keys};
use crate::shard::effects::{Answer, Effects};
use crate::shard::redaction::redact;

struct Shards(RefCell<World>);

fn answer(answer: Option<Answer>) -> Result<Found, Refusal> {
    match answer {
        Some(Answer::Refused(refusal)) => Err(refusal),
        Some(Answer::Service(Reply::Erasure(found))) => Ok(*found),
        _ => Ok(Found::default()),
    }
}

impl Cluster for Shards {
    fn shards(&self) -> Vec<ShardId> {
        self.world().stores.keys().copied().collect()
    }

    fn home(&self, key: InboxKey) -> ShardId {
        self.world().home(key)
    }

    /// The first data shard also keeps the rows of shard 0.
    async fn call(&self, calls: Vec<(ShardId, Call)>) -> Result<Vec<Found>, Refusal> {
        let mut world = self.world();
        let one = |(shard, call): (ShardId, Call)| {
            let shard = shard.max(ShardId(1));
            match call {
                Call::Erase(erase) => answer(world.apply(shard, erase, &Bytes::new()).answer),
                Call::Read(query) => {
                    let reply =
                        crate::runtime::dispatch::reads::query(&world.stores[&shard], query, 0)
                            .unwrap();
                    answer(Some(Answer::Service(reply)))
                }
                other => panic!("{other:?}"),
            }
        };
        calls.into_iter().map(one).collect()
    }

    async fn all<F: Future>(&self, tasks: Vec<F>) -> Vec<F::Output> {
        let mut results = Vec::new();
        for task in tasks {
            results.push(task.await);
        }
        results
    }

    async fn change_group(&self, _app: &str, frame: Body) -> Result<(), Refusal> {
        let (group, kind, user, role) = match frame {
            Body::GroupRole(it) => (it.group, Kind::Role, it.member, it.role),
            Body::GroupRemove(it) => (it.group, Kind::Removed, it.members[0], 0),
            other => panic!("{other:?}"),
        };
        let mut world = self.world();
        let (id, name) = (world.id(), String::new());
        let mut op = world.op_command(&person("@server"), GroupId(group), id, kind);
        (op.by_server, op.members) = (true, vec![frame::Member { user, name, role }]);
        answer(world.commit_op(&op).answer).map(drop)
    }

    async fn delete_media(&self, _user: UserId, _erased_ms: u64) -> Result<(), Refusal> {
        Ok(())
    }

    async fn purge_nodes(&self, _round: u64) -> Vec<String> {
        Vec::new()
    }

    async fn pause(&self) {
        for shard in self.shards() {
            let mut world = self.world();
            world.apply(shard, Flush {}, &Bytes::new());
            let mut store = world.stores[&shard].clone();
            store.hide_inboxes(erasure::read_tombstones(&store).unwrap());
            world.replace(shard, store);
        }
        self.world().settle();
    }
}

fn run<T>(procedure: impl Future<Output = Result<T, Refusal>>) -> T {
    match pin!(procedure).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result.unwrap(),
        Poll::Pending => panic!("nothing here waits"),
    }
}

struct Source<'a>(&'a MemoryStore, &'a Row);

impl RowSource for Source<'_> {
    fn get(&self, key: &Key) -> Option<Row> {
        self.0.get(key).unwrap()
    }

    fn range(&self, from: &Key, to: &Key, limit: usize) -> Option<Vec<(Key, Row)>> {
        self.0.range(&keys::headers(*from, *to, limit)).ok()
    }

    fn body(&self) -> Option<Bytes> {
        self.1.body.clone()
    }
}

#[test]
fn a_delayed_erasure_holds_up_no_other_of_its_batch() {
    let (shards, people) = (Shards::new(), ["ann", "bob", "cat"].map(person));
    let first = shards.request(&people[0], true);
    // A restore can bring two erasures of one user.
    let (earlier, later) = (
        Erasure {
            id: first.id + 1,
            user: people[1].user().0,
            hidden_ms: 0,
            ..first.clone()
        },
        Erasure {
            id: first.id + 2,
            user: people[1].user().0,
            hidden_ms: 0,
            ..first.clone()
        },
    );
    let mut batch = vec![
        first,
        run(request(&shards, earlier)),
        run(request(&shards, later)),
    ];
    batch.push(shards.request(&people[2], true));
    let delayed = run(remove_all(&shards, batch.clone()));
    assert!(delayed.keys().eq([&batch[1].id]));
    let open = run(ask(&shards, Query::Open)).erasures;
    assert_eq!(open, [batch[1].clone()]);
    assert!(run(remove_all(&shards, open)).is_empty());
}

impl Shards {
    fn new() -> Self {
        Self(RefCell::new(World::new(4)))
    }

    fn world(&self) -> RefMut<'_, World> {
        self.0.borrow_mut()
    }

    fn request(&self, who: &Person, messages: bool) -> Erasure {
        let new = Erasure {
            app: who.app.into(),
            user: who.user().0,
            messages,
            requested_ms: self.world().ts_ms,
            ..Erasure::default()
        };
        run(request(self, new))
    }

    fn erase(&self, who: &Person, messages: bool) {
        run(remove(self, self.request(who, messages)));
        self.world().settle();
    }

    /// Whether any row still holds a text after a rewrite.
    fn keeps(&self, text: &str) -> bool {
        let holds = |bytes: &[u8]| bytes.windows(text.len()).any(|it| it == text.as_bytes());
        self.world().stores.values().any(|store| {
            store.rows().any(|(key, row)| {
                let new = redact(key, &row.header, &Source(store, row));
                let row = new.as_ref().unwrap_or(row);
                holds(&row.header) || row.body.as_deref().is_some_and(holds)
            })
        })
    }

    fn operate(&self, actor: &Person, peer: &Person, target: i64, edit: Option<&str>) {
        let verb = edit.map_or(Verb::Delete, |_| Verb::Edit);
        sent(self.commit(actor, peer.user().0, target, verb, edit.unwrap_or_default()));
    }

    /// Commits an edit, a reaction or a deletion. `text` is the new content or the emoji.
    fn commit(&self, actor: &Person, to: u64, target: i64, verb: Verb, text: &str) -> Effects {
        let (op, sealed) = self.build_operation(actor, to, target, verb, text);
        let owner = if verb == Verb::Hide {
            actor.user().0
        } else {
            to
        };
        let home = self.home(InboxKey(chat_proto::ids::mix64(owner)));
        self.world().apply(home, op, &sealed)
    }

    fn build_operation(
        &self,
        actor: &Person,
        to: u64,
        target: i64,
        verb: Verb,
        text: &str,
    ) -> (Operation, Bytes) {
        let emoji = if matches!(verb, Verb::React | Verb::Unreact) {
            text.to_owned()
        } else {
            String::new()
        };
        let kind = match verb {
            Verb::Edit => frame::operation::Kind::Edited(frame::Edited {
                content: Some(frame::content::Kind::Text(text.into()).into()),
                ..frame::Edited::default()
            }),
            Verb::React | Verb::Unreact => frame::operation::Kind::Reacted(frame::Reacted {
                emoji: emoji.clone(),
                removed: verb == Verb::Unreact,
            }),
            _ => frame::operation::Kind::Deleted(frame::Deleted::default()),
        };
        let content = frame::Operation {
            target,
            kind: Some(kind),
            ..frame::Operation::default()
        };
        let mut world = self.world();
        let op = Operation {
            app: actor.app.into(),
            op_id: world.id().0.to_vec().into(),
            conversation: to,
            action: Action {
                verb: verb.into(),
                target,
                emoji,
                actor: actor.user().0,
                actor_name: actor.name.clone(),
                withdraws: false,
            },
            digest: 1,
            ..Default::default()
        };
        let sealed = body::seal(body::SCHEME_OPERATION, [3; 16], &content.encode_to_vec());
        (op, sealed)
    }
}

/// Erases a user while the copy of a message and an addition to a group are in outboxes.
fn a_delivery_in_flight_survives() -> bool {
    let (shards, alice, bob) = (Shards::new(), person("alice"), person("bob"));
    shards.world().attach(&alice, 1, None);
    shards.world().send(&alice, &bob, "in flight");
    let group = shards.world().create(&bob, &[&alice]);
    shards.erase(&alice, false);
    let world = shards.world();
    assert!(world.texts(&bob).contains(&"in flight".to_owned()));
    let member = world.row(&group::member_key(group, alice.user().key()), group.key());
    member.is_some() || !world.inbox(&alice).is_empty()
}

#[test]
fn a_delivery_in_flight_does_not_survive_an_erasure() {
    assert!(!a_delivery_in_flight_survives());
}

#[cfg(feature = "plant")]
#[test]
fn an_erasure_that_does_not_wait_for_the_outboxes_is_caught() {
    crate::base::plant::plant(Some(
        crate::base::plant::Plant::DeliveryInFlightSurvivesErase,
    ));
    let survives = a_delivery_in_flight_survives();
    crate::base::plant::plant(None);
    assert!(survives);
}

#[test]
fn messages_and_the_name_are_hidden_at_once_and_then_leave_every_row() {
    let (shards, alice, bob) = (Shards::new(), person("alice"), person("bob"));
    let group = shards.world().create(&alice, &[&bob]);
    let target = shards.world().send(&alice, &bob, "secret").msg_id;
    shards.operate(&alice, &bob, target, Some("secret edit"));
    shards.world().send(&bob, &alice, "the answer");
    shards.world().send_group(&alice, group, "secret for all");
    shards.world().settle();
    assert!(shards.keeps("secret") && shards.keeps("alice"));

    let erasure = shards.request(&alice, true);
    let shown = |who| {
        let inbox = shards.world().inbox(who);
        let frames = inbox.iter().map(|event| event.to_frame().unwrap());
        format!("{:?}", frames.collect::<Vec<_>>())
    };
    assert!(!shown(&bob).contains("secret") && !shown(&bob).contains("alice"));
    run(remove(&shards, erasure));
    assert!(!shown(&bob).contains("secret") && !shown(&bob).contains("alice"));
    assert!(!shards.keeps("secret") && !shards.keeps("alice"));
    assert!(shown(&bob).contains("the answer") && shards.keeps("the answer"));
    // The group has a new owner.
    let carol = person("carol");
    let added = shards.world().op(&bob, group, Kind::Added, &[&carol]);
    assert!(matches!(added.answer, Some(Answer::Group(state)) if state.members == 2));
}

#[test]
fn a_closed_user_can_neither_send_nor_receive_nor_join() {
    let (shards, alice, bob) = (Shards::new(), person("alice"), person("bob"));
    let group = shards.world().create(&bob, &[]);
    shards.world().attach(&alice, 1, None);
    let first = shards.request(&alice, false);
    assert_eq!(shards.request(&alice, false).id, first.id);
    let mut world = shards.world();
    for (from, to) in [(&alice, &bob), (&bob, &alice)] {
        let id = world.id();
        let mut send = world.send_command(from, to.user().0, id);
        send.to_name = Some(to.name.clone());
        assert_eq!(refused(&world.commit_send(&send, "late")), Code::NotFound);
    }
    let added = world.op(&bob, group, Kind::Added, &[&alice]);
    assert_eq!(refused(&added), Code::NotFound);
}

#[test]
fn a_new_account_keeps_its_messages_when_the_old_erasure_is_applied_again() {
    let (shards, alice, bob) = (Shards::new(), person("alice"), person("bob"));
    shards.world().send(&bob, &alice, "old");
    let erasure = shards.request(&alice, true);
    run(remove(&shards, erasure.clone()));
    let attach = |issued_ms| {
        let attach = Attach {
            app: alice.app.into(),
            name: alice.name.clone(),
            user: alice.user().0,
            device: 1,
            issued_ms: Some(issued_ms),
            ..Attach::default()
        };
        let home = shards.home(alice.user().key());
        shards.world().apply(home, attach, &Bytes::new())
    };
    assert_eq!(refused(&attach(erasure.requested_ms)), Code::BadToken);
    let attached = attach(erasure.requested_ms + 1).answer;
    assert!(matches!(
        attached,
        Some(Answer::Attached {
            head: 1,
            oldest: 2,
            ..
        })
    ));

    // The clock has not moved, so only the cutoff separates the two accounts.
    shards.world().send(&alice, &bob, "new");
    shards.world().send(&bob, &alice, "welcome");
    run(remove(&shards, run(request(&shards, erasure))));
    assert_eq!(shards.world().texts(&alice), ["welcome", "new"]);
    assert!(shards.world().texts(&bob).contains(&"new".to_owned()));
    let name = keys::conversation(bob.user().key(), alice.user().into());
    let world = shards.world();
    let store = world.store_of(bob.user());
    let row = store.get(&name).unwrap().unwrap();
    assert_eq!(redact(&name, &row.header, &Source(store, &row)), None);
}

#[test]
fn a_deletion_makes_a_round_due_which_removes_the_text_and_its_edits() {
    let (shards, alice, bob) = (Shards::new(), person("alice"), person("bob"));
    let [deleted, edited] = ["secret", "typo"].map(|it| shards.world().send(&alice, &bob, it));
    shards.operate(&alice, &bob, deleted.msg_id, Some("secret edit"));
    shards.operate(&alice, &bob, edited.msg_id, Some("current"));
    shards.operate(&alice, &bob, deleted.msg_id, None);
    let start_ms = shards.world().ts_ms;
    let ledger = || run(ask(&shards, Query::Open)).ledger;
    let is_due = |after_ms| {
        run(is_round_due(
            &shards,
            &ledger(),
            start_ms + after_ms,
            4_000,
            false,
        ))
    };
    assert!(!is_due(999) && is_due(1_000));
    // The outbox still holds the text.
    assert!(shards.keeps("secret"));
    assert!(run(purge(&shards, &ledger(), true)));
    assert!(!shards.keeps("secret") && shards.keeps("current"));
    assert_eq!(ledger().ended_round, 1);
    // The author's shard got the deletion during that round.
    assert!(run(purge(&shards, &ledger(), true)));
    assert!(!is_due(1_000));
}

#[test]
fn later_deletions_leave_a_slow_round_the_time_to_end_unless_a_node_is_down() {
    let shards = Shards::new();
    for (round, is_node_down, allowed_ms) in
        [(1, false, 4_000), (2, false, 8_000), (2, true, 1_000)]
    {
        let ledger = erasure::Ledger {
            round,
            round_ms: 1,
            wanted_ms: 1,
            ..Default::default()
        };
        let is_due = |now_ms| run(is_round_due(&shards, &ledger, now_ms, 4_000, is_node_down));
        assert!(!is_due(allowed_ms) && is_due(allowed_ms + 1));
    }
}
