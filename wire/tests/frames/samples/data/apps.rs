//! The frames of the samples for the capabilities `edits`, `accounts`, `push` and `channels`.

use bytes::Bytes;
use chat_proto::frame::{self, Body, Event, Frame, event::What, operation::Kind};

use super::{DEVICE, alice, bob, client_id, group, member, msg_id, received, target, text};

fn operation(inbox_seq: u64, kind: Kind) -> Event {
    let operation = frame::Operation {
        target: msg_id(1),
        op_id: client_id(8),
        kind: Some(kind),
    };
    Event {
        msg_id: msg_id(3),
        what: Some(What::Operation(operation)),
        ..received(inbox_seq)
    }
}

fn operation_events() -> Vec<Event> {
    let reaction = frame::Reaction {
        emoji: "👍".into(),
        count: 2,
        mine: true,
    };
    let Some(What::Message(message)) = received(0).what else {
        unreachable!("the sample is a message");
    };
    vec![
        Event {
            edited_ms: 1_795_564_801_000,
            reactions: vec![reaction],
            as_of_seq: 44,
            ..received(41)
        },
        Event {
            what: Some(What::Message(chat_proto::overlay::placeholder(&message))),
            deleted: true,
            hidden: true,
            as_of_seq: 45,
            ..received(42)
        },
        operation(
            43,
            Kind::Edited(frame::Edited {
                content: text("corrected"),
                mentions: vec![bob()],
            }),
        ),
        operation(
            44,
            Kind::Reacted(frame::Reacted {
                emoji: "👍".into(),
                removed: true,
            }),
        ),
        operation(45, Kind::Deleted(frame::Deleted { for_everyone: true })),
    ]
}

fn edits() -> Vec<(&'static str, Body)> {
    let (conversation, msg_id) = (alice(), msg_id(1));
    let cursor = Bytes::copy_from_slice(&bob().to_be_bytes());
    vec![
        (
            "edit",
            Body::Edit(frame::Edit {
                op_id: client_id(8),
                conversation,
                msg_id,
                content: text("corrected"),
                mentions: vec![bob()],
            }),
        ),
        (
            "delete",
            Body::Delete(frame::Delete {
                op_id: client_id(9),
                conversation,
                msg_id,
                for_everyone: true,
            }),
        ),
        (
            "react",
            Body::React(frame::React {
                op_id: client_id(10),
                conversation,
                msg_id,
                emoji: "👍".into(),
                remove: true,
            }),
        ),
        (
            "block",
            Body::Block(frame::Block {
                user: target(target::To::Name("bob".into())),
                blocked: true,
            }),
        ),
        (
            "blocked",
            Body::Blocked(frame::BlockedGet {
                cursor: cursor.clone(),
                limit: 20,
            }),
        ),
        (
            "blocked_page",
            Body::BlockedPage(frame::BlockedPage {
                users: vec![frame::Member {
                    role: 0,
                    ..member()
                }],
                next: cursor,
                more: true,
            }),
        ),
    ]
}

fn accounts() -> Vec<(&'static str, Body)> {
    let device = frame::Device {
        device: DEVICE,
        name: "phone".into(),
        last_seen_ms: 1_795_564_800_123,
        current: true,
    };
    let profile = frame::Profile {
        user: bob(),
        name: "bob".into(),
        display_name: "Bob".into(),
        avatar_url: "https://cdn.example/bob.png".into(),
        custom: r#"{"team":"blue"}"#.into(),
        version: 3,
    };
    let (conversation, value) = (group(), Bytes::from_static(b"1"));
    let datum = frame::AccountDatum {
        conversation,
        key: "muted".into(),
        value: value.clone(),
        version: 8,
    };
    vec![
        ("devices", Body::Devices(frame::DevicesGet {})),
        (
            "devices_page",
            Body::DevicesPage(frame::DevicesPage {
                devices: vec![device],
            }),
        ),
        (
            "device_revoke",
            Body::DeviceRevoke(frame::DeviceRevoke { device: DEVICE }),
        ),
        (
            "profile_set",
            Body::ProfileSet(frame::ProfileSet {
                display_name: Some("Bob".into()),
                avatar_url: Some(String::new()),
                custom: None,
            }),
        ),
        (
            "profiles",
            Body::Profiles(frame::ProfilesGet {
                users: vec![alice()],
                names: vec!["bob".into()],
            }),
        ),
        (
            "profiles_page",
            Body::ProfilesPage(frame::ProfilesPage {
                profiles: vec![profile],
            }),
        ),
        (
            "account_data_set",
            Body::AccountDataSet(frame::AccountDataSet {
                conversation,
                key: "muted".into(),
                value,
            }),
        ),
        (
            "account_data",
            Body::AccountData(frame::AccountDataGet {
                since_version: 7,
                limit: 20,
            }),
        ),
        (
            "account_data_page",
            Body::AccountDataPage(frame::AccountDataPage {
                entries: vec![datum],
                version: 8,
                more: true,
            }),
        ),
    ]
}

fn media() -> Vec<(&'static str, Body)> {
    let id = 0x0123_4567_89ab_cdef;
    let create = frame::MediaCreate {
        id,
        size_bytes: 6_000_000,
        mime_type: "image/png".into(),
        name: "view.png".into(),
        resumable: false,
        conversation: 0,
    };
    let file = frame::MediaFile {
        id,
        url: "/v1/media/5f3a".into(),
        size_bytes: create.size_bytes,
        mime_type: create.mime_type.clone(),
        name: create.name.clone(),
        created_ms: 1_800_000_000_000,
        finished: false,
    };
    let part = frame::MediaPart {
        offset: 5_242_880,
        size_bytes: 757_120,
        url: "https://s3.example/part".into(),
    };
    let upload = frame::MediaUpload {
        file: Some(file.clone()),
        parts: vec![part],
        missing_bytes: 757_120,
    };
    let page = frame::MediaPage {
        files: vec![frame::MediaFile {
            finished: true,
            ..file
        }],
        next: id,
        used_bytes: 6_000_000,
        quota_bytes: 10 << 30,
        file_bytes: 2 << 30,
    };
    vec![
        ("media_create", Body::MediaCreate(create)),
        ("media_upload", Body::MediaUpload(upload)),
        ("media_finish", Body::MediaFinish(frame::MediaFinish { id })),
        ("media_delete", Body::MediaDelete(frame::MediaDelete { id })),
        (
            "media_list",
            Body::MediaList(frame::MediaList { after: id }),
        ),
        ("media_page", Body::MediaPage(page)),
    ]
}

fn push_and_channels() -> Vec<(&'static str, Body)> {
    use frame::push_subscribe::To;
    let subscribe = |to| Body::PushSubscribe(frame::PushSubscribe { to: Some(to) });
    let web = frame::WebPush {
        endpoint: "https://push.example/abc".into(),
        p256dh: vec![4; 65].into(),
        auth: vec![7; 16].into(),
    };
    let native = frame::NativePush {
        provider: "apns".into(),
        token: "0a1b2c".into(),
    };
    let from = Some(frame::history_get::From::AfterSeq(4));
    vec![
        ("push_subscribe", subscribe(To::Web(web))),
        ("push_subscribe-native", subscribe(To::Native(native))),
        (
            "push_unsubscribe",
            Body::PushUnsubscribe(frame::PushUnsubscribe {}),
        ),
        (
            "history-after_seq",
            Body::History(frame::HistoryGet {
                conversation: group(),
                from,
                limit: 20,
            }),
        ),
        (
            "group_create-channel",
            Body::GroupCreate(frame::GroupCreate {
                op_id: client_id(1),
                name: "news".into(),
                members: vec!["bob".into()],
                channel: true,
                ..Default::default()
            }),
        ),
    ]
}

pub(super) fn all() -> Vec<(&'static str, Frame)> {
    let numbered = [edits(), accounts(), media(), push_and_channels()]
        .concat()
        .into_iter();
    let events = Body::Event(frame::EventBatch {
        events: operation_events(),
    });
    let mut head = frame::GroupHead::default();
    (head.group, head.group_seq, head.msg_id) = (group(), 5, msg_id(2));
    numbered
        .map(|(name, body)| (name, Frame::new(18, body)))
        .chain([
            ("event-operations", events.into()),
            ("group_head", Body::GroupHead(head).into()),
        ])
        .collect()
}
