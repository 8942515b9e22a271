//! The frames of the samples for the capability `voice`.

use bytes::Bytes;
use chat_proto::frame::{self, Body, Frame, floor::End};

use super::{alice, group};

pub(super) fn all() -> Vec<(&'static str, Frame)> {
    let (conversation, term, grant) = (group(), 3, 7);
    let salt = Bytes::from_static(&[5; 16]);
    let listen = frame::VoiceListen {
        conversation,
        stop: true,
    };
    let request = frame::FloorRequest {
        conversation,
        epoch: 4,
        salt: salt.clone(),
    };
    let release = frame::FloorRelease {
        conversation,
        term,
        grant,
    };
    let held = frame::Floor {
        conversation,
        term,
        grant,
        speaker: alice(),
        speaker_name: "alice".into(),
        mine: true,
        remaining_ms: 60_000,
        epoch: 4,
        salt,
        ..frame::Floor::default()
    };
    let ended = frame::Floor {
        end: End::Released.into(),
        packets: 50,
        remaining_ms: 0,
        ..held.clone()
    };
    let removed = frame::Floor {
        conversation,
        term,
        grant,
        removed: true,
        ..frame::Floor::default()
    };
    let voice = frame::Voice {
        conversation,
        term,
        grant,
        seq: 49,
        data: Bytes::from_static(&[0xf8, 0xff, 0xfe]),
    };
    vec![
        ("voice_listen", Frame::new(19, Body::VoiceListen(listen))),
        ("floor_request", Frame::new(19, Body::FloorRequest(request))),
        ("floor_release", Frame::new(19, Body::FloorRelease(release))),
        ("floor", Frame::new(19, Body::Floor(held))),
        ("floor-ended", Body::Floor(ended).into()),
        ("floor-removed", Body::Floor(removed).into()),
        ("voice", Body::Voice(voice).into()),
    ]
}
