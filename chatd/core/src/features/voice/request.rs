//! Serves the frames of push-to-talk in a session: it validates requests about the floor, and limits the
//! rate of a speaker's audio.

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body, floor::End},
    ids::ConversationId,
    limits::{VOICE_BYTES_A_SECOND, VOICE_CONVERSATIONS, VOICE_PACKET_BYTES, VOICE_SALT_BYTES},
};

use crate::base::bucket::{Bucket, Rate};
use crate::base::level::Feature;
use crate::base::time::Now;
use crate::replication::router;
use crate::rpc::cost;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::voice::{Packet, VoiceVerb};
use crate::session::exchange::{Exchange, Served};
use crate::session::interface::{Output, VoiceOutput};
use crate::session::rate_limiter::Verdict;
use crate::session::state::Session;
use crate::session::voice::{Speaking, VoiceState};
use crate::session::work::{Pending, Waiting};
use crate::session::{check, listener, sanctions};

/// The burst lets a speaker catch up after its connection has stalled.
const RATE: Rate = Rate::per_second(VOICE_BYTES_A_SECOND, 2 * VOICE_BYTES_A_SECOND);
/// A shorter packet is charged this much, which bounds a speaker to 100 packets per second.
const LEAST_PACKET_BYTES: u64 = VOICE_BYTES_A_SECOND / 100;

/// Serves VOICE_LISTEN, FLOOR_REQUEST and FLOOR_RELEASE.
pub(crate) fn serve(ex: &mut Exchange<'_>, body: Body) -> Served {
    ex.begin(Feature::Voice)?;
    let (conversation, verb) = check_call(ex, body)?;
    match verb {
        // A client over its rate limit may still give the floor back.
        VoiceVerb::Release { .. } => ex.session.check_in_flight_limit()?,
        _ => ex.admit()?,
    }
    let (now, req) = (ex.now, ex.req);
    let members = conversation.group().map(|group| ex.session.sizes.of(group));
    let members = members.map_or(0, |known| known.unwrap_or(cost::UNKNOWN_MEMBERS));
    let charged = cost::voice_call(&verb, members);
    let voice = ex
        .session
        .work
        .get_or_insert_default()
        .voice
        .get_or_insert_default();
    let concerns_home = match verb {
        VoiceVerb::Listen => {
            let listening = voice.listening.entry(conversation).or_default();
            (listening.req, listening.is_stopping) = (req, false);
            true
        }
        VoiceVerb::Unlisten => voice.listening.get_mut(&conversation).is_some_and(|it| {
            (it.req, it.is_stopping) = (req, true);
            true
        }),
        VoiceVerb::Request { .. } => {
            voice.speaking = Some(Speaking {
                req,
                conversation,
                grant: None,
                bucket: Bucket::full(RATE, now.mono_ms),
            });
            true
        }
        VoiceVerb::Release { term, grant } => {
            let named = (conversation, Some((term, grant)));
            let released = voice
                .speaking
                .take_if(|it| (it.conversation, it.grant) == named);
            ex.out
                .extend(released.iter().map(|_| listener::report_end(End::Released)));
            released.is_some()
        }
    };
    match listener::build_request(ex.session, req, conversation, verb).filter(|_| concerns_home) {
        Some(to) => ex.ask(Pending::new(charged, Waiting::Other), to),
        None => ex.session.write(req, Body::Done(frame::Done {}), ex.out),
    }
    ex.session.tidy();
    Ok(())
}

fn check_call(ex: &Exchange<'_>, body: Body) -> Result<(ConversationId, VoiceVerb), Refusal> {
    let limit = |message: String| Err(Refusal::new(Code::LimitExceeded, message));
    let (conversation, verb) = match body {
        Body::VoiceListen(listen) if listen.stop => (listen.conversation, VoiceVerb::Unlisten),
        Body::VoiceListen(listen) => {
            let is_full = |voice: &VoiceState| {
                voice.listening.len() >= VOICE_CONVERSATIONS
                    && !(voice.listening).contains_key(&ConversationId(listen.conversation))
            };
            if ex.session.voice().is_some_and(is_full) {
                return limit(format!(
                    "a session listens to {VOICE_CONVERSATIONS} conversations at most"
                ));
            }
            (listen.conversation, VoiceVerb::Listen)
        }
        Body::FloorRequest(request) => {
            if ex
                .session
                .voice()
                .is_some_and(|voice| voice.speaking.is_some())
            {
                return limit("a session holds one floor at a time: release it first".into());
            }
            if ![0, VOICE_SALT_BYTES].contains(&request.salt.len()) {
                let wrong = format!("`salt` must be empty or have {VOICE_SALT_BYTES} bytes");
                return Err(Refusal::new(Code::InvalidArgument, wrong));
            }

            sanctions::check_not_muted(ex.session, ex.now)?;
            let verb = VoiceVerb::Request {
                name: ex.identity().name.clone(),
                epoch: request.epoch,
                salt: Bytes::copy_from_slice(&request.salt),
            };
            (request.conversation, verb)
        }
        Body::FloorRelease(frame::FloorRelease {
            conversation,
            term,
            grant,
        }) => (conversation, VoiceVerb::Release { term, grant }),
        _ => unreachable!("the caller passes only frames about the floor"),
    };
    Ok((check::conversation(conversation)?, verb))
}

/// Forwards a packet of the client's audio, if it holds the floor and keeps to the rate limit.
pub(crate) fn speak(ex: &mut Exchange<'_>, voice: frame::Voice) -> Verdict {
    let (now, req, user) = (ex.now, ex.req, ex.user());
    let may_speak = sanctions::check_not_muted(ex.session, ex.now).map_err(|it| ("no_floor", it));
    if let Err((reason, refusal)) = may_speak.and_then(|()| admit_packet(ex.session, now, &voice)) {
        ex.out.push(Output::Voice(VoiceOutput::Dropped(reason)));
        // An ERROR without a request number would say that the session ends.
        if req != 0 {
            ex.session.refuse(req, refusal, ex.out);
        } else if refusal.code == Code::NoFloor {
            let named = (voice.term, voice.grant);
            listener::write_end(ex.session, voice.conversation, named, End::NotHeld, ex.out);
        }
        return Verdict::Refused;
    }
    let shard = router::of_floor(&ex.session.map, user, ConversationId(voice.conversation));
    let packet = Arc::new(Packet {
        speaker: user,
        received_ms: now.mono_ms,
        voice: frame::Voice {
            // A slice would pin the whole frame, which may be padded.
            data: Bytes::copy_from_slice(&voice.data),
            ..voice
        },
    });
    let session = ex.session.id;
    let request = Request::Audio { session, packet };
    ex.out.push(Output::Voice(VoiceOutput::Received));
    ex.out.push(Output::Submit(ToShard::new(
        &ex.session.map,
        shard,
        request,
    )));
    Verdict::Signal
}

fn admit_packet(
    session: &mut Session,
    now: Now,
    voice: &frame::Voice,
) -> Result<(), (&'static str, Refusal)> {
    let named = (voice.conversation, Some((voice.term, voice.grant)));
    let speaking = session.voice_mut().and_then(|it| it.speaking.as_mut());
    let Some(speaking) = speaking.filter(|it| (it.conversation.0, it.grant) == named) else {
        let none = "this session does not hold that grant: send FLOOR_REQUEST first";
        return Err(("no_floor", Refusal::new(Code::NoFloor, none)));
    };
    if voice.data.len() > VOICE_PACKET_BYTES {
        let long = format!("a packet of audio has {VOICE_PACKET_BYTES} bytes at most");
        return Err(("too_large", Refusal::new(Code::ContentTooLarge, long)));
    }
    if let Err(wait_ms) = speaking.bucket.passes(RATE, now.mono_ms) {
        let fast =
            format!("audio is limited to 100 packets and {VOICE_BYTES_A_SECOND} bytes per second");
        let refusal = Refusal {
            retry_after_ms: Some(wait_ms),
            ..Refusal::new(Code::RateLimited, fast)
        };
        return Err(("rate_limited", refusal));
    }
    let bytes = (voice.data.len() as u64).max(LEAST_PACKET_BYTES);
    speaking.bucket.take(RATE, now.mono_ms, bytes);
    Ok(())
}
