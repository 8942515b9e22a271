//! Follows the floors to which a session listens: it drops stale and late audio, records the ends of
//! grants, and renews the listening after a leader change.

use chat_proto::{
    codec,
    frame::{self, Body, floor::End},
    ids::{ConversationId, ShardId},
    limits::VOICE_LATE_MS,
};

use super::interface::{Output, VoiceOutput};
use super::state::Session;
use super::voice::{Grant, Speaking};
use crate::base::time::Now;
use crate::replication::router;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::Origin;
use crate::rpc::voice::{Packet, VoiceCall, VoiceVerb};

/// Writes a packet for a listening client, unless it is stale or has waited too long.
pub(crate) fn play(session: &mut Session, now: Now, packet: &Packet, out: &mut Vec<Output>) {
    let restrictions = session.progress.restrictions();
    if restrictions.is_some_and(|it| it.separates(session.user(), packet.speaker.0)) {
        return;
    }
    let mut voice = packet.voice.clone();
    if ConversationId(voice.conversation).group().is_none()
        && session.user() != Some(packet.speaker)
    {
        voice.conversation = packet.speaker.0;
    }
    let listening = session.voice_mut().map(|it| &mut it.listening);
    let Some(listening) = listening
        .and_then(|all| all.get_mut(&ConversationId(voice.conversation)))
        .filter(|it| !it.is_stopping)
    else {
        return;
    };
    if !listening.observe((voice.term, voice.grant)) {
        return out.push(Output::Voice(VoiceOutput::Dropped("stale")));
    }
    let transit_ms = i128::from(now.mono_ms) - i128::from(packet.received_ms);
    let fastest_ms = listening.fastest_ms.unwrap_or(transit_ms).min(transit_ms);
    listening.fastest_ms = Some(fastest_ms);
    out.push(Output::Voice(
        if transit_ms - fastest_ms > i128::from(VOICE_LATE_MS) {
            VoiceOutput::Dropped("late")
        } else {
            VoiceOutput::Write(codec::encode(session.encoding, &Body::Voice(voice).into()))
        },
    ));
}

/// Records a FLOOR that answers nothing. Returns whether the client should get it.
pub(crate) fn track_floor(
    session: &mut Session,
    floor: &frame::Floor,
    out: &mut Vec<Output>,
) -> bool {
    let (conversation, grant) = (
        ConversationId(floor.conversation),
        (floor.term, floor.grant),
    );
    let Some(voice) = session.voice_mut() else {
        return false;
    };
    let is_own_end = floor.mine
        && floor.end() != End::None
        && (voice.speaking.take_if(|it| it.grant == Some(grant))).is_some();
    if is_own_end {
        out.push(report_end(floor.end()));
    }
    let listening = voice.listening.get_mut(&conversation);
    let is_news = if floor.removed {
        // A VOICE_LISTEN on its way gets its own answer, and may find the user a member again.
        let is_settled = listening.is_some_and(|it| it.req == 0);
        is_settled && voice.listening.remove(&conversation).is_some()
    } else {
        // Audio may overtake the end of the previous grant, which the client still needs.
        listening.is_some_and(|it| it.observe(grant) || floor.end() != End::None)
    };
    session.tidy();
    is_own_end || is_news
}

/// Ends the session's grant if this shard, whose leader has changed, made it.
pub(crate) fn drop_floor(session: &mut Session, shard: ShardId, out: &mut Vec<Output>) {
    let (Some(user), Some(work)) = (session.user(), &mut session.work) else {
        return;
    };
    let is_lost = |it: &mut Speaking| {
        it.grant.is_some() && router::of_floor(&session.map, user, it.conversation) == shard
    };
    let lost = work
        .voice
        .as_mut()
        .and_then(|it| it.speaking.take_if(is_lost));
    if let Some(lost) = lost {
        out.push(report_end(End::Lost));
        let grant = lost.grant.unwrap_or_default();
        write_end(session, lost.conversation.0, grant, End::Lost, out);
        session.tidy();
    }
}

pub(crate) fn write_end(
    session: &Session,
    conversation: u64,
    (term, grant): Grant,
    end: End,
    out: &mut Vec<Output>,
) {
    let floor = frame::Floor {
        conversation,
        term,
        grant,
        mine: true,
        end: end.into(),
        ..frame::Floor::default()
    };
    session.write(0, Body::Floor(floor), out);
}

/// Counts the end of the session's own grant.
pub(crate) const fn report_end(end: End) -> Output {
    Output::Voice(VoiceOutput::Floor(match end {
        End::Released => "released",
        End::Silent => "silent",
        End::TimeLimit => "time_limit",
        End::None | End::Lost | End::NotHeld => "lost",
    }))
}

/// A request about a conversation's floor, addressed to its home.
pub(crate) fn build_request(
    session: &Session,
    req: u32,
    conversation: ConversationId,
    verb: VoiceVerb,
) -> Option<ToShard> {
    let identity = session.identity.as_ref()?;

    let request = Request::Voice {
        origin: Origin {
            session: session.id,
            req,
        },
        user: identity.user,
        call: Box::new(VoiceCall {
            app: identity.app.clone(),
            conversation,
            verb,
        }),
    };
    let shard = router::of_floor(&session.map, identity.user, conversation);
    Some(ToShard::new(&session.map, shard, request))
}

/// Renews the listening at one home, or at all. No request of the client awaits the answers.
pub(crate) fn renew(session: &Session, home: Option<ShardId>, out: &mut Vec<Output>) {
    let all = session.voice().into_iter().flat_map(|it| &it.listening);
    let renewals = all
        .filter(|(_, listening)| !listening.is_stopping)
        .filter_map(|(conversation, _)| build_request(session, 0, *conversation, VoiceVerb::Listen))
        .filter(|to| home.is_none_or(|home| home == to.shard));
    out.extend(renewals.map(Output::Submit));
}
