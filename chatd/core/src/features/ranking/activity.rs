//! Reads the features for ranking from an inbox's postings, so it touches no message and a SEND writes
//! nothing for it. Pages and training samples use the same code, at different points in time.
//!
//! Changes of a group have the same postings as the user's own messages, and so count as sent. Channels
//! have no postings in an inbox and are not ranked.

use chat_proto::{
    frame,
    ids::{ConversationId, InboxKey, MsgId, UserId},
};

use super::features::{Activity, DAY_MS, MONTH_MS};
use crate::features::ranking;
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::service::ranking::{CANDIDATES, Features, Policy, Sample};
use crate::schema::rows::channel;
use crate::schema::rows::family::{INCOMING, OWN};
use crate::schema::rows::keys::{self, Values as _};

/// The low bits of a message id, which follow its time.
const BELOW_TIME_BITS: u32 = 22;

/// A message that a user has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnSend {
    /// The sender.
    pub user: UserId,
    /// The conversation as the sender sees it.
    pub conversation: ConversationId,
    /// The message.
    pub msg_id: MsgId,
}

/// A conversation with its newest own and incoming postings up to some id.
#[derive(Clone, Copy)]
struct Candidate {
    id: ConversationId,
    newest: [Option<MsgId>; 2],
}

impl Candidate {
    fn read(
        store: &impl ReadRows,
        inbox: InboxKey,
        id: ConversationId,
        up_to: MsgId,
    ) -> Result<Self, Unreadable> {
        let newest = |family| {
            let rows = store.range(&keys::newest_posting_up_to(inbox, family, id, up_to))?;
            let order = rows.first().map(|(key, _)| key.number(8));
            Ok(order.map(|order| MsgId(order.cast_signed())))
        };
        let newest = [newest(OWN)?, newest(INCOMING)?];
        Ok(Self { id, newest })
    }

    fn order(&self) -> Option<MsgId> {
        self.newest[0].max(self.newest[1])
    }
}

/// The features of the candidates at the time `now_ms`, from the postings up to an id.
fn features(
    store: &impl ReadRows,
    inbox: InboxKey,
    candidates: &[Candidate],
    up_to: MsgId,
    now_ms: u64,
) -> Result<Vec<Features>, Unreadable> {
    let since = |window_ms| {
        let ms = now_ms.saturating_sub(window_ms + MsgId(0).unix_ms());
        MsgId((ms << BELOW_TIME_BITS).cast_signed()).min(up_to)
    };
    let mut ranges = Vec::with_capacity(4 * candidates.len());
    for candidate in candidates {
        for family in [OWN, INCOMING] {
            let posting = |msg_id| keys::posting(inbox, family, candidate.id, msg_id);
            ranges.extend([DAY_MS, MONTH_MS].map(|ms| (posting(since(ms)), posting(up_to))));
        }
    }
    let counts = store.count_many(&ranges)?;
    let counted = candidates.iter().zip(counts.as_chunks::<4>().0).enumerate();
    let features = counted.map(|(position, (candidate, counts))| {
        let [sent, received] = [0, 1].map(|side| Activity {
            age_ms: candidate.newest[side].map(|id| now_ms.saturating_sub(id.unix_ms())),
            day: counts[2 * side],
            month: counts[2 * side + 1],
        });
        super::features::features(position, candidate.id.group().is_some(), sent, received)
    });
    Ok(features.collect())
}

/// The policy of a user's app, if it has one.
pub(crate) fn policy_of<'a>(
    store: &impl ReadRows,
    user: UserId,
    policies: &'a [Policy],
) -> Result<Option<&'a Policy>, Unreadable> {
    let profile = store.load::<keys::Profile>(&keys::profile(user.key()))?;
    Ok(profile.and_then(|profile| policies.iter().find(|it| profile.app == it.app.as_bytes())))
}

/// The ids of the leading conversations of a first page, in the order of the model.
pub(crate) fn ranked(
    store: &impl ReadRows,
    user: UserId,
    page: &[frame::Conversation],
    weights: &[f64],
    now_ms: u64,
) -> Result<Vec<u64>, Unreadable> {
    let (inbox, up_to) = (user.key(), MsgId(i64::MAX));
    let mut candidates = Vec::with_capacity(CANDIDATES);
    for entry in page.iter().take(CANDIDATES) {
        let candidate = Candidate::read(store, inbox, ConversationId(entry.conversation), up_to)?;
        // A group whose events have all expired stays last.
        candidates.extend(candidate.order().map(|_| candidate));
    }
    let features = features(store, inbox, &candidates, up_to, now_ms)?;
    let order = ranking::model::order(weights, &features);
    Ok(order.into_iter().map(|at| candidates[at].id.0).collect())
}

/// The training sample of a send, from the inbox as it was just before that send.
///
/// There is none if the send followed no pause, if the user had only one conversation, or if its
/// conversation was not among the candidates. In the last two cases no order is better than another.
pub fn sample(
    store: &impl ReadRows,
    send: OwnSend,
    policy: &Policy,
) -> Result<Option<Sample>, Unreadable> {
    let inbox = send.user.key();
    let (up_to, now_ms) = (MsgId(send.msg_id.0 - 1), send.msg_id.unix_ms());
    let channels = channel::read_memberships(store, send.user)?;
    // Conversations with later messages have moved to the front, and may have been old at the time.
    let wanted = 2 * CANDIDATES + channels.len();
    let heads = store.groups(inbox, &[INCOMING, OWN], None, wanted)?;
    let (mut candidates, mut unmoved) = (Vec::new(), 0);
    for head in &heads {
        if channels.iter().any(|(group, _)| group.0 == head.group) {
            continue;
        }
        let candidate = Candidate::read(store, inbox, ConversationId(head.group), up_to)?;
        if candidate.newest[0].is_some_and(|own| now_ms - own.unix_ms() < policy.pause_ms) {
            return Ok(None);
        }
        candidates.extend(candidate.order().map(|_| candidate));
        unmoved += usize::from(head.order.cast_signed() <= up_to.0);
        if unmoved == CANDIDATES {
            break;
        }
    }
    if unmoved < CANDIDATES && heads.len() == wanted {
        // So many have moved that the list of that time cannot be rebuilt from these.
        return Ok(None);
    }
    candidates.sort_by_key(|it| std::cmp::Reverse(it.order()));
    candidates.truncate(CANDIDATES);
    let mut places = (0..).zip(&candidates);
    let chosen = places.find(|(_, it)| it.id == send.conversation);
    let Some((chosen, _)) = chosen.filter(|_| candidates.len() > 1) else {
        return Ok(None);
    };
    let features = features(store, inbox, &candidates, up_to, now_ms)?;
    let sample = Sample::new(&policy.app, send.user.0, &features, chosen);
    Ok(Some(sample))
}
