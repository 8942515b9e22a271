//! Tests that a follower which applies entries in batches flushes the same rows as its leader, wherever the
//! batches end.

use chat_proto::ids::{NodeId, SessionId, UserId};
use chatd_core::base::time::Now;
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::Origin;
use chatd_core::runtime::{Effect, Host, HostSettings, ToHost};
use chatd_core::schema::command::compaction::Flush;
use chatd_core::schema::command::messages::Send;
use chatd_core::schema::settings::Settings;

use super::*;

const SHARD: ShardId = ShardId(1);
const UNIX_MS: u64 = 1_790_000_000_000;
const NAMES: [&str; 3] = ["ann", "bob", "cid"];

/// Leader and follower, each with a clock of its own: the follower applies only when its clock is moved.
struct Pair([(Host<RaftStore>, Now); 2]);

impl Pair {
    fn new() -> Self {
        let mut pair = Self([1, 2].map(|id| {
            let map = Arc::new(ShardMap::even(1));
            let mut host = Host::new(HostSettings::new(NodeId(id), id, map));
            let now = Now {
                mono_ms: 0,
                unix_ms: UNIX_MS,
            };
            host.add_shard(SHARD, ReplicaId(id), on_disk(&[1, 2]), now)
                .unwrap();
            (host, now)
        }));
        (0..30).for_each(|_| pair.run([50, 0]));
        let (leader, now) = &mut pair.0[0];
        let settings = Settings {
            version: 1,
            shards: 1,
            epoch: leader.map().epoch,
            incarnation: 1,
            ..Settings::default()
        };
        assert!(leader.propose(*now, SHARD, settings.into()));
        pair.run([0, 0]);
        pair
    }

    /// So much time passes for each, and all is done that follows.
    fn run(&mut self, ms: [u64; 2]) {
        (0..2).for_each(|at| self.0[at].1.mono_ms += ms[at]);
        for at in [0, 1].repeat(8) {
            let ((host, now), mut effects) = (&mut self.0[at], Vec::new());
            host.poll(*now, &mut effects);
            for effect in effects {
                let (to, event) = match effect {
                    Effect::Persist(shard, it) => (
                        at,
                        ToHost::Persisted {
                            shard,
                            ready: it.ready,
                        },
                    ),
                    Effect::ToPeer { shard, message, .. } => {
                        (1 - at, ToHost::Peer { shard, message })
                    }
                    // The shard then reads the rows itself.
                    Effect::Warm { shard, ticket, .. } => (at, ToHost::Warmed { shard, ticket }),
                    Effect::Stop { reason, .. } => panic!("{reason}"),
                    _ => continue,
                };
                let (host, now) = &mut self.0[to];
                host.step(*now, event);
            }
        }
    }

    /// The same number again is a retry.
    fn send(&mut self, from: &str, to: &str, number: u8) {
        let id = u128::from(UNIX_MS) << 80 | 0x7000_8000 << 48 | u128::from(number);
        let send = Send {
            app: "default".into(),
            sender: UserId::of("default", from).0,
            sender_name: from.into(),
            client_id: id.to_be_bytes().to_vec().into(),
            to: UserId::of("default", to).0,
            to_name: Some(to.into()),
            ..Send::default()
        };
        let session = SessionId {
            node: NodeId(1),
            start: 0,
            number: 1,
        };
        let request = Request::Send {
            origin: Origin { session, req: 1 },
            send: Box::new(send),
            body: chat_proto::body::seal(0, [0; 16], &vec![number; usize::from(number)]),
        };
        let (leader, now) = &mut self.0[0];
        leader.step(
            *now,
            ToHost::Session(ToShard {
                shard: SHARD,
                epoch: 1,
                request,
            }),
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_cut_of_the_log_into_batches_gives_the_same_segments(
        flushes in vec(vec((0..3_usize, 0..3_usize, 0..20_u8, prop::bool::weighted(0.2)), 1..40), 1..4),
    ) {
        let (mut pair, mut postings) = (Pair::new(), 0);
        for sends in flushes {
            for (from, to, number, is_cut) in sends {
                pair.send(NAMES[from], NAMES[to], number);
                pair.run([50, if is_cut { 50 } else { 0 }]);
            }
            let (leader, now) = &mut pair.0[0];
            assert!(leader.propose(*now, SHARD, Flush {}.into()));
            (0..20).for_each(|_| pair.run([50, 50]));
            let [led, followed] = pair.0.each_mut().map(|(host, now)| {
                let shard = host.store_mut(SHARD).unwrap().shard_mut();
                let flushed = shard.flush_job().unwrap().run().unwrap();
                let files = flushed.segments().iter();
                let files: Vec<_> = files.map(|it| (it.digest, it.file_bytes, it.postings)).collect();
                drop(shard.install(flushed));
                host.step(*now, ToHost::Flushed { shard: SHARD });
                files
            });
            postings += led.iter().map(|file| file.2).sum::<u64>();
            prop_assert_eq!(led, followed);
        }
        prop_assert!(postings > 0, "no message was taken");
    }
}
