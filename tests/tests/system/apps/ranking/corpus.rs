//! Evaluates the server's feature and model code on the two-person conversations of the replay dataset.
//! The model is trained on April and May 2018, and then tested unchanged on September to November.

use std::collections::{BTreeMap, HashMap, VecDeque};

use chat_tests::{
    dataset::{self, Dataset, Origin},
    node,
    skip::skipped,
};
use chat_wire::ids::{InboxKey, MsgId, ShardId, UserId};
use chatd_core::features::ranking::activity::{OwnSend, sample};
use chatd_core::features::ranking::evaluation::evaluation;
use chatd_core::features::ranking::model::{evaluate, learn, policy, untrained};
use chatd_core::replication::store::{Direction, GroupHead, Key, Range, ReadRows, Row, Unreadable};
use chatd_core::schema::command::ranking::RankingMode;
use chatd_core::schema::rows::{family, keys};

/// 2018-01-01 and 2018-09-01. Message ids begin in 2025, so times count from the former.
const YEAR_S: u64 = 1_514_764_800;
const TEST_FROM_S: u64 = 1_535_760_000;

/// The postings of all inboxes, which are all that ranking reads.
#[derive(Default)]
struct Postings {
    rows: BTreeMap<Key, Row>,
    newest: HashMap<u64, HashMap<u64, u64>>,
}

impl Postings {
    fn post(&mut self, owner: UserId, family: u8, peer: UserId, id: MsgId) {
        let key = keys::posting(owner.key(), family, peer.into(), id);
        let (header, body) = (bytes::Bytes::new(), None);
        self.rows.insert(key, Row { header, body });
        let newest = self.newest.entry(owner.key().0).or_default();
        newest.insert(peer.0, id.0.cast_unsigned());
    }
}

impl ReadRows for Postings {
    fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        Ok(self.rows.get(key).cloned())
    }

    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        let rows = self.rows.range(range.from..=range.to);
        let rows = rows.map(|(key, row)| (*key, row.clone()));
        Ok(match range.direction {
            Direction::Rising => rows.take(range.limit).collect(),
            Direction::Falling => rows.rev().take(range.limit).collect(),
        })
    }

    fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable> {
        Ok(self.rows.range(from..=to).count() as u64)
    }

    fn groups(
        &self,
        inbox: InboxKey,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, Unreadable> {
        assert_eq!(
            (families, before),
            (&[family::INCOMING, family::OWN][..], None)
        );
        let heads = self.newest[&inbox.0].iter();
        let heads = heads.map(|(&group, &order)| GroupHead { group, order });
        let mut heads: Vec<_> = heads.collect();
        heads.sort_by_key(|head| std::cmp::Reverse(head.order));
        heads.truncate(limit);
        Ok(heads)
    }
}

/// The time, the sender and the receiver of each message between two people, oldest first.
fn messages(dataset: &Dataset) -> Vec<(u64, UserId, UserId)> {
    let users = dataset.people.iter();
    let users: Vec<_> = users.map(|name| UserId::of("corpus", name)).collect();
    let mut all = Vec::new();
    for conversation in &dataset.conversations {
        let output = conversation.messages.iter();
        let output = output.map(|it| (it.at_s, users[it.sender as usize]));
        let first = users[conversation.messages[0].sender as usize];
        if let Some((_, second)) = output.clone().find(|(_, user)| *user != first) {
            let other = |user| if user == first { second } else { first };
            all.extend(output.map(|(at_s, user)| (at_s, user, other(user))));
        }
    }
    all.sort_by_key(|(at_s, ..)| *at_s);
    all
}

#[test]
fn the_model_reaches_its_mrr_after_a_pause_on_later_months_of_the_dataset() {
    let (dataset, origin) = dataset::obtain(&node::workspace().join(".cache")).unwrap();
    if let Origin::Sample { why } = origin {
        return skipped("the_model_reaches_its_mrr_after_a_pause", &why);
    }
    let mut model = untrained("corpus");
    model.set_mode(RankingMode::Shadow);
    let policy = policy(&model).unwrap();
    let (mut postings, mut last_s, mut tested) = (Postings::default(), HashMap::new(), Vec::new());
    let (mut second, mut counter) = (0, 0);
    let mut recent = VecDeque::<(usize, _, _)>::new();
    for (number, (at_s, user, peer)) in messages(&dataset).into_iter().enumerate() {
        (second, counter) = (at_s, if at_s == second { counter + 1 } else { 0 });
        let msg_id = MsgId::new((at_s - YEAR_S) * 1_000, ShardId(1), counter);
        postings.post(user, family::OWN, peer, msg_id);
        postings.post(peer, family::INCOMING, user, msg_id);
        // The server reads a sample later than its send. Later messages must not leak into it.
        if let Some((_, send, found)) = recent.pop_front_if(|(at, ..)| *at + 50 <= number) {
            assert_eq!(sample(&postings, send, &policy).unwrap(), Some(found));
        }
        // This only saves time. The code under test decides what a pause is.
        if last_s.insert(user, at_s).is_some_and(|it| at_s - it < 300) {
            continue;
        }
        let send = OwnSend {
            user,
            conversation: peer.into(),
            msg_id,
        };
        let Some(found) = sample(&postings, send, &policy).unwrap() else {
            continue;
        };
        recent.push_back((number, send, found.clone()));
        if at_s < TEST_FROM_S {
            learn(&mut model, &found);
        } else {
            tested.push(found);
        }
    }
    model.buckets.clear();
    tested
        .iter()
        .for_each(|sample| evaluate(&mut model, sample));
    let evaluation = evaluation(&model).unwrap();
    println!(
        "trained on {} sends, tested on {}: {evaluation:?}",
        model.sends,
        tested.len()
    );
    assert!(model.sends > 1_500 && (1_100..1_200).contains(&tested.len()));
    assert!((0.915..0.925).contains(&evaluation.recency_mrr));
    assert!(evaluation.model_mrr >= 0.915, "{evaluation:?}");
}
