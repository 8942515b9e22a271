//! Tests a replicated shard, mostly as a follower.

#![expect(clippy::disallowed_methods, reason = "the tests make up events")]

mod leading;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use chat_proto::{
    body,
    event::{Event, Header, Kind},
    ids::{ConversationId, GroupId, MsgId, NodeId, ReplicaId, SessionId, ShardId, UserId},
};

use crate::access::visible::VisibleEvents;
use crate::base::codec::Codec as _;
use crate::base::time::Now;
use crate::replication::placement::map::ShardMap;
use crate::replication::replica::{PeerMessage, Replica};
use crate::replication::store::LogEntry;
use crate::replication::store::memory::MemoryStore;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::{Origin, ToSession};
use crate::runtime::dispatch::lookup::Lookup;
use crate::runtime::fixtures::simulated::nth;
use crate::runtime::fixtures::simulated::requests::{attachment, short_read};
use crate::runtime::host::Host;
use crate::runtime::interface::{Effect, HostSettings, ToHost};
use crate::runtime::multi_raft::leadership_transfer::LeadershipTransfer;
use crate::runtime::multi_raft::shard::Shard;
use crate::runtime::proposals::queue::Waiter;
use crate::runtime::reads::cold_reads::Purpose;
use crate::runtime::shared::Shared;
use crate::runtime::storage::wal_space::{ENTRY_COST, MAX_WAIT_MS, WalAllowance};
use crate::schema::command::compaction::Flush;
use crate::schema::command::{BatchBuilder, Command};
use crate::schema::settings::Settings;

const SHARD: ShardId = ShardId(1);

/// One of three who vote, on a host of its own.
fn one_of_three() -> (Shard<MemoryStore>, Shared) {
    let voters = [1, 2, 3].map(ReplicaId);
    let store = MemoryStore::with_voters(&voters);
    let replica = Replica::new(SHARD, voters[0], store, 7).unwrap();
    let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)));
    let mut shared = Shared::new(settings);
    shared.apply_bytes = 1 << 20;
    (Shard::new(SHARD, replica), shared)
}

/// These sessions are not attached to the shard, and must be notified all the same.
#[test]
fn who_waits_for_the_disk_or_follows_a_group_hears_that_others_lead_now() {
    let (mut shard, mut shared) = one_of_three();
    let mut leader = Box::<crate::runtime::leader::Leader>::default();
    let (reads, follows, asks) = (nth(1), nth(2), nth(3));
    let followed = leader.sessions.subscribe(GroupId(5), follows, UserId(1));
    followed.unwrap();
    let asked = short_read(asks, 1, UserId(1));
    leader.reads.read_index().push(asked).unwrap();
    shard.leader = Some(leader);
    let lookup = Lookup::Events {
        user: UserId(1),
        after: 0,
        limit: 1,
    };
    let origin = Origin {
        session: reads,
        req: 7,
    };
    shared
        .cold_reads
        .warm(SHARD, lookup, Purpose::Answer(origin));
    shard.advance(&mut shared);
    assert_eq!(redirected(&mut shared), [reads, follows, asks]);
}

fn redirected(shared: &mut Shared) -> Vec<SessionId> {
    let told = shared.effects().iter().filter_map(|effect| match effect {
        Effect::ToSession {
            session,
            message: ToSession::NotLed(SHARD),
        } => Some(*session),
        _ => None,
    });
    told.collect()
}

/// A snapshot install would drop the attachment without telling its session.
#[test]
fn a_deposed_replica_is_at_rest_only_once_it_has_redirected_its_early_sessions() {
    let (mut shard, mut shared) = one_of_three();
    shard.early.push_back(attachment(nth(1), "bob", 1));
    assert!(!shard.is_at_rest());
    shard.advance(&mut shared);
    assert!(shard.is_at_rest());
    assert_eq!(redirected(&mut shared), [nth(1)]);
}

/// Otherwise the session would hold its subscriber slot for ever.
#[test]
fn who_was_at_a_node_that_is_gone_follows_no_group() {
    let (mut shard, mut shared) = one_of_three();
    let mut leader = Box::<crate::runtime::leader::Leader>::default();
    let followed = leader.sessions.subscribe(GroupId(5), nth(2), UserId(1));
    followed.unwrap();
    shard.leader = Some(leader);
    shard.forget_node(&mut shared, nth(2).node);
    assert_eq!(shard.leader.unwrap().sessions.subscriber_count(), 0);
}

/// What the second replica says to the first one, as it stands on a link.
fn payload_of(
    kind: u8,
    term: u64,
    [log_term, position, committed]: [u64; 3],
    context: &Bytes,
    entries: Vec<LogEntry>,
) -> PeerMessage {
    let mut out = BytesMut::new();
    kind.put(&mut out);
    let (from, to) = (2_u64, 1);
    for number in [from, to, term, log_term, position, committed, 0, 0] {
        number.put(&mut out);
    }
    0_i64.put(&mut out);
    false.put(&mut out);
    // What is said beside it.
    [0_u64, 0].iter().for_each(|number| number.put(&mut out));
    false.put(&mut out);
    context.put(&mut out);
    entries.put(&mut out);
    PeerMessage::take(&mut out.freeze()).unwrap()
}

/// The second replica leads, and sends an entry behind a position.
fn append(behind: u64, bytes: usize) -> PeerMessage {
    let entry = LogEntry {
        position: behind + 1,
        term: 1,
        kind: 0,
        payload: vec![1; bytes].into(),
    };
    let log_term = u64::from(behind > 0);
    payload_of(1, 1, [log_term, behind, 0], &Bytes::new(), vec![entry])
}

/// What a replica says in answer that grants everything, and the kind of what it is told.
fn answer(message: &PeerMessage) -> (u8, Option<PeerMessage>) {
    let mut bytes = BytesMut::new();
    message.put(&mut bytes);
    let mut bytes = bytes.freeze();
    let told = u8::take(&mut bytes).unwrap();
    let numbers = [(); 8].map(|()| u64::take(&mut bytes).unwrap());
    let last = numbers[4] + message.payloads().count() as u64;
    // Priority, refusal, and what is said beside it.
    let context = Bytes::take(&mut bytes.slice(8 + 1 + 17..)).unwrap();
    let (kind, position) = match told {
        8 => (9, 0),
        3 => (4, 0),
        1 => (2, last),
        5 => (6, 0),
        _ => return (told, None),
    };
    let payload = payload_of(kind, numbers[2], [0, position, 0], &context, Vec::new());
    (told, Some(payload))
}

/// The host of the first of three replicas. The second one answers all, unless it is cut off.
struct OneOfThree {
    host: Host<MemoryStore>,
    now: Now,
    is_cut_off: bool,
    /// The kinds of what the second one was told.
    told: Vec<u8>,
}

impl OneOfThree {
    /// It leads the shard that makes settings for all.
    fn leads() -> Self {
        let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)));
        let (mut host, now) = (Host::new(settings), Now::default());
        let voters = [1, 2, 3].map(ReplicaId);
        let store = MemoryStore::with_voters(&voters);
        host.add_shard(ShardId(0), voters[0], store, now).unwrap();
        let mut leads = Self {
            host,
            now,
            is_cut_off: false,
            told: Vec::new(),
        };
        // Here the leader counts who is there, and knows of nobody for a moment.
        leads.run(4_000);
        assert!(leads.host.status()[0].serves);
        leads
    }

    /// What sessions are told meanwhile.
    fn run(&mut self, ms: u64) -> Vec<ToSession> {
        let mut sent = Vec::new();
        for _ in 0..ms / 10 {
            self.now.mono_ms += 10;
            let mut effects = Vec::new();
            self.host.poll(self.now, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Persist(shard, persist) => {
                        let ready = persist.ready;
                        self.host.step(self.now, ToHost::Persisted { shard, ready });
                    }
                    Effect::ToPeer { shard, message, .. } if message.to() == ReplicaId(2) => {
                        let (told, answer) = answer(&message);
                        self.told.push(told);
                        if let Some(message) = answer.filter(|_| !self.is_cut_off).map(Box::new) {
                            self.host.step(self.now, ToHost::Peer { shard, message });
                        }
                    }
                    Effect::ToSession { message, .. } => sent.push(message),
                    _ => {}
                }
            }
        }
        sent
    }
}

/// A leader at which some of so many reads of one session are confirmed, and wait for their turn.
fn with_confirmed_reads(reads: u32) -> (OneOfThree, Vec<ToSession>) {
    let mut leads = OneOfThree::leads();
    for req in 0..reads {
        let request = short_read(nth(1), req, UserId(1));
        let shard = ShardId(0);
        let asks = ToHost::Session(ToShard {
            shard,
            epoch: 1,
            request,
        });
        leads.host.step(leads.now, asks);
    }
    while leads.host.has_requests_waiting() {
        leads.host.poll(leads.now, &mut Vec::new());
    }
    let message = (0..500).map(|_| leads.run(10)).find(|it| !it.is_empty());
    assert!(leads.host.has_requests_waiting());
    (leads, message.unwrap())
}

/// Followers do not get every tick while their leader is alive.
#[test]
fn a_follower_asks_for_votes_after_the_timeout_and_at_once_if_the_leader_is_gone() {
    const PRE_VOTE: u8 = 8;
    for phase_ms in (0..300).step_by(50) {
        for (is_gone, within_ms) in [(false, 950..=1_300), (true, 0..=50)] {
            let mut one = OneOfThree::leads();
            one.is_cut_off = true;
            one.run(phase_ms);
            one.told.clear();
            for _ in 0..9 {
                one.run(300);
                let message = Box::new(payload_of(5, 9, [0, 0, 0], &Bytes::new(), Vec::new()));
                let shard = ShardId(0);
                one.host.step(one.now, ToHost::Peer { shard, message });
            }
            if is_gone {
                let node = one.host.status()[0].led_by.unwrap();
                one.host.step(one.now, ToHost::Gone { node });
            }
            let last_received_ms = one.now.mono_ms;
            while !one.told.contains(&PRE_VOTE) && one.now.mono_ms < last_received_ms + 5_000 {
                one.run(10);
            }
            let waited_ms = one.now.mono_ms - last_received_ms;
            assert!(within_ms.contains(&waited_ms), "{waited_ms}");
        }
    }
}

/// Each entry fits by itself. The reserve is only for entries that free space.
#[test]
fn entries_of_another_leader_take_no_more_wal_space_together_than_there_is() {
    let (mut shard, mut shared) = one_of_three();
    let entry = ENTRY_COST.of(1000);
    shared.wal_space.lend(WalAllowance {
        lent: entry + entry / 2,
        free: u64::MAX,
        capacity: u64::MAX,
    });
    shard.hear(append(0, 1000));
    shard.hear(append(1, 1000));
    shard.advance(&mut shared);
    let returned = shared.wal_space.give_back();
    assert_eq!((returned.left, returned.reserve), (entry / 2, 0));
}

/// The second replica leads, and has committed one more entry, which is durable here.
fn commits(shard: &mut Shard<MemoryStore>, shared: &mut Shared, command: Command, bytes: usize) {
    let mut batch = BatchBuilder::new(1, 1);
    batch.push(&command, &vec![0; bytes]);
    let (behind, _) = shard.state.replica.positions();
    let entry = LogEntry {
        position: behind + 1,
        term: 1,
        kind: 0,
        payload: batch.finish(),
    };
    let places = [u64::from(behind > 0), behind, behind + 1];
    shard.hear(payload_of(1, 1, places, &Bytes::new(), vec![entry]));
    shard.advance(shared);
    for effect in std::mem::take(shared.effects()) {
        if let Effect::Persist(_, persist) = effect {
            shard.state.replica.persisted(persist.ready);
        }
    }
    shard.advance(shared);
}

fn settings(version: u64) -> Command {
    Command::Settings(Settings {
        version,
        shards: 1,
        ..Settings::default()
    })
}

/// Batching writes a row once for many entries. The next leader must first apply the batch, so it stays
/// small.
#[test]
fn a_follower_applies_what_waits_after_a_moment_or_when_it_is_much() {
    let (mut shard, mut shared) = one_of_three();
    for version in 1..=3 {
        commits(&mut shard, &mut shared, settings(version), 0);
        shared.now.mono_ms += 10;
    }
    assert_eq!(shard.state.applied, 0);
    let due_ms = shard.due_ms(&shared.settings).unwrap();
    assert_eq!(due_ms, 200);
    shared.now.mono_ms = due_ms;
    shard.advance(&mut shared);
    assert_eq!(
        (shard.state.applied, shard.due_ms(&shared.settings)),
        (3, None)
    );
    // Whoever leads next knows them.
    assert_eq!(shard.state.settings.as_ref().unwrap().version, 3);
    // The next ones wait as long again.
    shared.now.mono_ms += 1_000;
    commits(&mut shard, &mut shared, settings(4), 0);
    assert_eq!(shard.state.applied, 3);
    // The log has grown by more than may wait, and this one is committed only when it is on the disk.
    commits(&mut shard, &mut shared, settings(5), 300 << 10);
    assert_eq!(shard.state.applied, 4);
    shared.now.mono_ms += 1_000;
    shard.advance(&mut shared);
    assert_eq!(shard.state.applied, 5);
    // It counts among what a pass applies at most.
    assert!(shared.apply_bytes <= (1 << 20) - (300 << 10));
}

/// Otherwise the reserved WAL space would leak until the node restarts.
#[test]
fn a_shard_that_stops_gives_back_the_wal_space_of_what_it_had_proposed() {
    let (mut shard, mut shared) = one_of_three();
    shared.wal_space.lend(WalAllowance {
        lent: 0,
        free: u64::MAX,
        capacity: u64::MAX,
    });
    shard.state.unsent.proposed(1, 1, 5_000);
    shard.state.stop("a block is damaged".into());
    shard.advance(&mut shared);
    assert_eq!(shared.wal_space.give_back().left, 5_000);
}

/// The thread must not spin while the shard waits for the disk.
#[test]
fn a_follower_whose_flushes_are_not_written_yet_waits_for_them() {
    let (mut shard, mut shared) = one_of_three();
    for version in 1..=3 {
        commits(&mut shard, &mut shared, settings(version), 0);
        commits(&mut shard, &mut shared, Command::Flush(Flush {}), 0);
        shared.now.mono_ms += 200;
        shard.advance(&mut shared);
    }
    assert!(shard.state.flushes.is_blocked() && shard.state.applied == 5);
    shared.now.mono_ms += 200;
    assert!(!shard.advance(&mut shared), "there is nothing to do");
    assert_eq!(shard.due_ms(&shared.settings), None);
    shard.state.flushes.finished();
    assert!(shard.due_ms(&shared.settings).is_some());
}

/// A follower with a full WAL must accept the entry that frees space.
#[test]
fn a_follower_without_wal_space_accepts_the_flush_that_frees_some() {
    let (mut shard, mut shared) = one_of_three();
    shared.wal_space.lend(WalAllowance {
        lent: 0,
        free: 0,
        capacity: 1 << 20,
    });
    commits(&mut shard, &mut shared, settings(1), 0);
    assert_eq!(shard.state.replica.positions().0, 0);
    commits(&mut shard, &mut shared, Command::Flush(Flush {}), 0);
    assert_eq!(shard.state.replica.positions().0, 1);
    assert!(shared.wal_space.give_back().reserve > 0);
}

/// If each snapshot install delayed the ticks, the leaders on the same thread would miss their
/// heartbeats.
#[test]
fn a_shard_that_is_added_puts_off_no_heartbeat() {
    const HEARTBEAT: u8 = 5;
    let mut leads = OneOfThree::leads();
    let alone = MemoryStore::new(ReplicaId(9));
    let added = leads.host.add_shard(SHARD, ReplicaId(9), alone, leads.now);
    added.unwrap();
    leads.told.clear();
    for _ in 0..12 {
        leads.run(90);
        let (replica, store) = leads.host.take_shard(SHARD).unwrap();
        let added = leads.host.add_shard(SHARD, replica, store, leads.now);
        added.unwrap();
    }
    assert!(leads.told.contains(&HEARTBEAT), "{:?}", leads.told);
}

/// A pass for every heartbeat response would be wasted work.
#[test]
fn an_answer_from_which_nothing_follows_leaves_a_shard_alone() {
    let mut leads = OneOfThree::leads();
    leads.run(2_000);
    leads.host.poll(leads.now, &mut Vec::new());
    assert!(leads.host.deadline_ms() > Some(leads.now.mono_ms));
    let term = leads.host.status()[0].term;
    let message = Box::new(payload_of(6, term, [0, 0, 0], &Bytes::new(), Vec::new()));
    let shard = ShardId(0);
    leads.host.step(leads.now, ToHost::Peer { shard, message });
    assert!(leads.host.deadline_ms() > Some(leads.now.mono_ms));
}

/// The link is empty when the poll begins, and the pages of all waiting sessions must not overflow it.
#[test]
fn one_poll_has_no_more_events_for_a_node_than_its_link_takes() {
    let (_, mut shared) = one_of_three();
    let sealed = body::seal(body::SCHEME_MESSAGE, [0; 16], &vec![0; 64 << 10]);
    let event = Event {
        inbox_seq: 1,
        header: Header {
            kind: Kind::Message,
            flags: 0,
            msg_id: MsgId::new(1, SHARD, 0),
            conversation: ConversationId(9),
            sender: UserId(9),
            group_seq: 0,
            sender_name: Bytes::new(),
        },
        body: body::open(&sealed).unwrap(),
    };
    let (own, other) = (shared.settings.node, NodeId(2));
    for (sessions, busy) in [(70, vec![other]), (60, Vec::new())] {
        shared.out.set_busy(std::iter::empty());
        for number in 0..sessions {
            for node in [own, other] {
                let session = SessionId {
                    node,
                    ..nth(number)
                };
                shared.out.tell(
                    session,
                    ToSession::Events(VisibleEvents::unchecked(vec![event.clone()])),
                );
            }
        }
        assert_eq!(shared.out.busy, busy);
        assert_eq!(
            shared.out.too_busy_for(1),
            busy,
            "short ones fill a link, too"
        );
    }
}

/// Otherwise a vote could be granted on a log without them, and they would be refused for their older
/// term.
#[test]
fn raft_messages_do_not_overtake_waiting_entries() {
    let (mut shard, mut shared) = one_of_three();
    shard.hear(append(0, 10));
    shard.hear(payload_of(3, 2, [0, 0, 0], &Bytes::new(), Vec::new()));
    shard.advance(&mut shared);
    assert_eq!(shard.state.replica.positions().0, 1);
}

/// A stopped shard gets no ticks, so nothing else would report that it stopped.
#[test]
fn a_replica_that_a_heartbeat_stops_is_looked_at() {
    let (mut shard, mut shared) = one_of_three();
    shard.advance(&mut shared);
    let beyond_its_log = payload_of(5, 1, [0, 0, 9], &Bytes::new(), Vec::new());
    assert!(shard.hear(beyond_its_log) && shard.state.stopped.is_some());
}

/// A leader that is cut off, and a read there that waits for a sent copy.
fn with_a_held_read() -> OneOfThree {
    let mut leads = OneOfThree::leads();
    leads.is_cut_off = true;
    let (shard, user) = (ShardId(0), UserId(1));
    let leader = leads.host.shards.get_mut(&shard).unwrap().leader.as_mut();
    leader.unwrap().reads.sent_copy_arrived(user);
    let request = short_read(nth(1), 1, user);
    let asks = ToHost::Session(ToShard {
        shard,
        epoch: 1,
        request,
    });
    leads.host.step(leads.now, asks);
    assert_eq!(leads.run(20), []);
    leads
}

#[test]
fn a_follower_that_cannot_write_its_flushes_requests_no_more() {
    let (mut shard, _) = one_of_three();
    shard.state.flushes.block();
    let shards = BTreeMap::from([(shard.state.id, shard)]);
    assert!(crate::runtime::multi_raft::memory::held(&shards).is_empty());
}

/// The first entries of a log, of these kinds and payloads, in one message that says they are committed.
fn first_entries(entries: Vec<(u8, Bytes)>) -> PeerMessage {
    let entry = |((kind, payload), position)| LogEntry {
        position,
        term: 1,
        kind,
        payload,
    };
    let entries: Vec<_> = entries.into_iter().zip(1..).map(entry).collect();
    payload_of(1, 1, [0, 0, entries.len() as u64], &Bytes::new(), entries)
}

#[test]
fn of_the_entries_of_one_message_only_those_are_taken_that_have_wal_space() {
    let (mut shard, mut shared) = one_of_three();
    let entry = ENTRY_COST.of(1000);
    shared.wal_space.lend(WalAllowance {
        lent: entry + entry / 2,
        free: u64::MAX,
        capacity: u64::MAX,
    });
    shard.hear(first_entries(vec![(0, vec![1; 1000].into()); 2]));
    shard.advance(&mut shared);
    assert_eq!(shard.state.replica.positions().0, 1);
}

/// A follower that had these entries to apply at once, in a poll for so many bytes.
fn followed(entries: Vec<(u8, Bytes)>, apply_bytes: usize) -> Shard<MemoryStore> {
    let (mut shard, mut shared) = one_of_three();
    shared.apply_bytes = apply_bytes;
    shard.hear(first_entries(entries));
    shard.advance(&mut shared);
    shard.state.replica.persisted(u64::MAX);
    shard.advance(&mut shared);
    shared.now.mono_ms += 1_000;
    shard.advance(&mut shared);
    shard
}

fn settings_entry(version: u64, bytes: usize) -> (u8, Bytes) {
    let mut batch = BatchBuilder::new(1, 1);
    batch.push(&settings(version), &vec![0; bytes]);
    (0, batch.finish())
}

/// The rows of a batch are in memory twice, and the heartbeats of the thread's shards wait for it.
#[test]
fn a_follower_applies_only_so_much_as_one() {
    let entries = (1..=8).map(|version| settings_entry(version, 100 << 10));
    assert_eq!(followed(entries.collect(), 1).state.applied, 6);
}

/// Skipping the entry would make its rows diverge from the leader's, and it might lead next.
#[test]
fn a_follower_stops_at_an_entry_that_it_does_not_understand() {
    let (members, no_batch) = ((1, Bytes::new()), (0, vec![0xff; 9].into()));
    for unknown in [members, no_batch] {
        let entries = vec![settings_entry(1, 0), unknown, settings_entry(2, 0)];
        let copy = followed(entries, 1 << 20).state;
        assert_eq!((copy.applied, copy.stopped.is_some()), (1, true));
    }
}

#[test]
fn messages_and_other_effects_leave_in_the_order_in_which_they_arose() {
    let (_, mut shared) = one_of_three();
    let led = |term| Effect::Led { shard: SHARD, term };
    shared.effects().push(led(Some(1)));
    shared.out.tell(nth(1), ToSession::NotLed(SHARD));
    shared.effects().push(led(None));
    assert!(matches!(
        shared.effects()[..],
        [
            Effect::Led { term: Some(1), .. },
            Effect::ToSession { .. },
            Effect::Led { term: None, .. }
        ]
    ));
}

#[test]
fn features_see_the_term_and_the_applied_settings_of_their_shard() {
    let (mut shard, mut shared) = one_of_three();
    shard.leader = Some(Box::default());
    shard.state.settings = Some(Settings {
        epoch: 2,
        generation: 7,
        ..Settings::default()
    });
    let term = shard.state.replica.term();
    let mut leading = shard.leading().unwrap();
    let (_, cx) = leading.features(&mut shared);
    assert_eq!((cx.term, cx.epoch, cx.generation), (term, 2, 7));
}
