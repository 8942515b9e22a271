//! The frames of the samples for the capability `extras`.

use chat_proto::frame::{self, Body, Frame, content::Kind};

use super::{group, msg_id, permissions::OP_ID};

pub(super) fn all() -> Vec<(&'static str, Frame)> {
    let file = |name| frame::MediaReference {
        url: format!("https://example.com/{name}"),
        ..Default::default()
    };
    let extras = frame::Extras {
        fields: r#"{"order":1042}"#.into(),
        more_files: vec![file("back.png")],
    };
    let edit = frame::Edit {
        op_id: OP_ID,
        conversation: group(),
        msg_id: msg_id(1),
        content: Some(frame::Content {
            kind: Some(Kind::Media(file("front.png"))),
            extras: Some(extras.into()),
        }),
        mentions: Vec::new(),
    };
    let update = frame::GroupUpdate {
        op_id: OP_ID,
        group: group(),
        name: String::new(),
        avatar_url: Some(file("team.png").url),
    };
    vec![
        ("edit-extras", Frame::new(60, Body::Edit(edit))),
        (
            "group_update-avatar",
            Frame::new(61, Body::GroupUpdate(update)),
        ),
    ]
}
