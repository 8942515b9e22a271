//! The frames of the samples for the capability `moderation`.

use chat_proto::frame::{self, Body, Frame, target::To};

use super::{alice, group, permissions::OP_ID};

pub(super) fn all() -> Vec<(&'static str, Frame)> {
    let report = frame::Report {
        conversation: group(),
        msg_id: 132_271_570_944_001_024,
        reason: "spam".into(),
        content: None,
    };
    let sanction = frame::GroupSanction {
        op_id: OP_ID,
        group: group(),
        user: Some(frame::Target {
            to: Some(To::User(alice())),
        }),
        ban: true,
        lift: false,
        duration_seconds: 3_600,
        reason: "spam".into(),
    };
    let get = frame::SanctionsGet {
        group: group(),
        ..Default::default()
    };
    let page = frame::SanctionsPage {
        sanctions: vec![frame::Sanction {
            user: alice(),
            name: "alice".into(),
            ban: true,
            reason: "spam".into(),
            since_ms: 1_767_225_600_000,
            until_ms: 1_767_229_200_000,
        }],
        ..Default::default()
    };
    vec![
        ("report", Frame::new(43, Body::Report(report))),
        (
            "group_sanction",
            Frame::new(44, Body::GroupSanction(sanction)),
        ),
        ("sanctions", Frame::new(45, Body::Sanctions(get))),
        ("sanctions_page", Frame::new(45, Body::SanctionsPage(page))),
    ]
}
