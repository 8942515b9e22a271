//! Tests that moderation covers every field of the protocol that one user can make another read.

use chat_proto::{codec, frame::Allowed};
use prost::Message as _;
use prost_types::{FileDescriptorSet, field_descriptor_proto::Type};

use super::*;
use crate::features::operations::request::is_text;
use crate::schema::command::permissions::{PolicyChange, home_of};
use crate::schema::rows::policy::Right;

/// Each such field, and a request that has `rude` in it. `cnVkZQ==` is that word in base64.
const PUBLIC: [(&str, &str); 21] = [
    ("Content.text", r#""send":{SEND{"text":"rude"}}"#),
    (
        "Content.text",
        r#""edit":{TARGET"content":{"text":"rude"}}"#,
    ),
    (
        "MediaReference.url",
        r#""send":{SEND{"media":{"url":"rude"}}}"#,
    ),
    (
        "MediaReference.mime_type",
        r#""send":{SEND{"media":{"url":"u","mimeType":"rude"}}}"#,
    ),
    (
        "MediaReference.caption",
        r#""send":{SEND{"media":{"url":"u","caption":"rude"}}}"#,
    ),
    (
        "MediaReference.name",
        r#""send":{SEND{"media":{"url":"u","name":"rude"}}}"#,
    ),
    (
        "MediaReference.thumbnail_url",
        r#""send":{SEND{"media":{"url":"u","thumbnailUrl":"rude"}}}"#,
    ),
    (
        "Extras.fields",
        r#""send":{SEND{"text":"t","extras":{"fields":"{\"a\":\"rude\"}"}}}"#,
    ),
    (
        "Extras.more_files",
        r#""send":{SEND{"media":{"url":"u"},"extras":{"moreFiles":[{"url":"rude"}]}}}"#,
    ),
    ("Custom.type", r#""send":{SEND{"custom":{"type":"rude"}}}"#),
    (
        "Custom.data",
        r#""send":{SEND{"custom":{"type":"t","data":"cnVkZQ=="}}}"#,
    ),
    ("React.emoji", r#""react":{TARGET"emoji":"so rude"}"#),
    (
        "GroupUpdate.avatar_url",
        r#""groupUpdate":{CHANGE"avatarUrl":"rude"}"#,
    ),
    ("GroupUpdate.name", r#""groupUpdate":{CHANGE"name":"rude"}"#),
    (
        "GroupAdd.members MlsCommit.add_members",
        r#""groupAdd":{CHANGE"members":["rude"]}"#,
    ),
    (
        "GroupSanction.reason",
        r#""groupSanction":{CHANGE"user":{"name":"cid"},"reason":"rude"}"#,
    ),
    (
        "Target.name",
        r#""groupSanction":{CHANGE"user":{"name":"rude"}}"#,
    ),
    (
        "GroupCreate.name GroupCreate.members MlsCommit.name",
        r#""groupCreate":{"opId":ID,"name":"rude","members":["cid"]}"#,
    ),
    (
        "ProfileSet.display_name",
        r#""profileSet":{"displayName":"rude"}"#,
    ),
    (
        "ProfileSet.avatar_url",
        r#""profileSet":{"avatarUrl":"https://example.com/rude"}"#,
    ),
    ("ProfileSet.custom", r#""profileSet":{"custom":"rude"}"#),
];

/// The other fields with text or bytes, by their message, their name or both.
const EXEMPT: [(&str, &str); 5] = [
    (
        "the server writes them, or copies them from the fields above",
        "Welcome Goaway Error SystemText Event Conversation Member GroupState GroupChange Reacted Reaction \
         Reactor Profile Sanction SearchPage MediaPart MediaFile Floor Signal next",
    ),
    (
        "no other user reads them",
        "Hello Resume Reauth Device AccountDataSet AccountDatum WebPush NativePush ProfilesGet GroupJoin Report Search ReactionsGet cursor",
    ),
    (
        "they are ids and keys",
        "Declaration.files op_id client_msg_id abandons blake3 salt KeyPackagesPut KeyPackage AttachmentKey MlsChange MlsCommit.commit MlsCommit.welcome",
    ),
    (
        "the server cannot read them, and mutes and `post` apply",
        "Encrypted Voice",
    ),
    (
        "others reach a file only through a message or a profile",
        "MediaCreate",
    ),
];

fn build_request(team: &mut Team, json: &str, msg_id: i64) -> Body {
    let leave = frame::GroupLeave {
        op_id: team.node.op_id(),
        group: 0,
    };
    let with_id = codec::encode(
        Encoding::Json,
        &frame::Frame::new(0, Body::GroupLeave(leave)),
    );
    let id = str::from_utf8(&with_id)
        .unwrap()
        .rsplit('"')
        .nth(1)
        .unwrap();
    let json = json
        .replace(
            "SEND",
            r#""clientMsgId":ID,"to":{"group":GROUP},"content":"#,
        )
        .replace(
            "TARGET",
            &format!(r#""opId":ID,"conversation":GROUP,"msgId":"{msg_id}","#),
        )
        .replace("CHANGE", r#""opId":ID,"group":GROUP,"#)
        .replace("GROUP", &format!("\"{}\"", team.group))
        .replace("ID", &format!("{id:?}"));
    codec::decode(Encoding::Json, &format!("{{{json}}}").into(), 1_000)
        .unwrap()
        .body
        .unwrap()
}

/// Gives the app a hook of which the node does not know yet.
fn add_hook(node: &mut Node, more_events: u32) {
    let endpoint = Endpoint {
        id: 9,
        app: "default".into(),
        name: "filter".into(),
        events: EventKind::BeforeSend.bit() | more_events,
        ..Default::default()
    };
    node.call(
        SYSTEM,
        Call::Webhook(WebhookChange {
            endpoint,
            ..Default::default()
        }),
    )
    .unwrap();
}

fn run_by_backend() -> GroupPermissions {
    let [add, remove, rename, manage] = [Allowed::Backend.into(); 4];
    GroupPermissions {
        add,
        remove,
        rename,
        manage,
        ..Default::default()
    }
}

#[test]
fn mutes_permissions_and_the_hook_apply_to_every_field_that_others_read() {
    let lists = PUBLIC.iter().map(|it| it.0).chain(EXEMPT.map(|it| it.1));
    let listed: Vec<_> = lists.flat_map(str::split_whitespace).collect();
    let mut unlisted = Vec::new();
    for message in &FileDescriptorSet::decode(frame::DESCRIPTORS).unwrap().file[0].message_type {
        for field in message
            .field
            .iter()
            .filter(|it| matches!(it.r#type(), Type::String | Type::Bytes))
        {
            let path = format!("{}.{}", message.name(), field.name());
            if ![message.name(), field.name(), &path]
                .iter()
                .any(|it| listed.contains(it))
            {
                unlisted.push(path);
            }
        }
    }
    assert_eq!(unlisted, [""; 0]);

    for (field, json) in PUBLIC {
        let team = &mut Team::new(false);
        let (ann, adm) = (team.ann, team.adm);
        let msg_id = team.say(adm, "hello").unwrap();
        let request = build_request(team, json, msg_id);
        let error = |team: &mut Team| adm.ask(&mut team.node, request.clone()).err();
        in_app(&mut team.node, "adm", terms(false, 0));
        assert_eq!(error(team), Some(Code::Muted), "{field}");
        in_app(&mut team.node, "adm", lifted(false));
        if !matches!(request, Body::GroupCreate(_) | Body::ProfileSet(_)) {
            in_group(team, ann, adm, terms(false, 0)).unwrap();
            assert_eq!(error(team), Some(Code::Muted), "{field}");
        }
        team.configure(GroupPermissions {
            post: Allowed::Backend.into(),
            ..run_by_backend()
        });
        let app = Subscription::hash_of("default");
        let change = PolicyChange {
            explicit: None,
            app,
            allow: 0,
            deny: !Right::StartDirect.bit(),
            limits: Default::default(),
            webhooks: Default::default(),
        };
        team.node
            .call(
                team.node.settings.map.shard_of(home_of(app)),
                Call::Policy(change),
            )
            .unwrap();
        assert_eq!(error(team), Some(Code::NotAllowed), "{field}");

        let team = &mut Team::new(false);
        let msg_id = team.say(team.adm, "hello").unwrap();
        let request = build_request(team, json, msg_id);
        let (node, adm) = (&mut team.node, team.adm);
        add_hook(node, EventKind::BeforePublish.bit());
        assert_eq!(
            adm.ask(node, request.clone()),
            Err(Code::Unavailable),
            "{field}"
        );
        node.session_settings
            .hooks
            .set([("default".into(), true)].into());
        for (req, verdict) in [
            (101, Verdict::Refuse(Refusal::new(Code::Rejected, "no"))),
            (102, Verdict::Allow),
        ] {
            node.frame(adm.session, req, request.clone());
            assert!(
                format!("{:?}", node.questions.pop()).contains("rude"),
                "{field}"
            );
            node.input(
                adm.session,
                Input::Host(ToSession::Verdict {
                    req,
                    verdict: verdict.into(),
                }),
            );
        }
        assert_eq!(node.wait_error(adm.session, 101), Code::Rejected, "{field}");
        assert!(
            !matches!(node.wait(adm.session, 102), Body::Error(_)),
            "{field}"
        );
    }
}

#[test]
fn a_hook_for_messages_gets_no_other_request_and_lets_no_text_pass_as_a_reaction() {
    let team = &mut Team::new(false);
    let msg_id = team.say(team.adm, "hello").unwrap();
    add_hook(&mut team.node, 0);
    team.node
        .session_settings
        .hooks
        .set([("default".into(), false)].into());
    for (field, json) in PUBLIC.iter().skip_while(|it| it.0 != "React.emoji") {
        let request = build_request(team, json, msg_id);
        assert_eq!(
            team.adm.ask(&mut team.node, request).err(),
            (*field == "React.emoji").then_some(Code::Rejected)
        );
    }
    for reaction in [
        "👍🏽",
        "❤",
        "❤️",
        "👨‍👩‍👧",
        "🇩🇪",
        "1️⃣",
        "★",
        "+1",
        ":100:",
        "like",
    ] {
        assert!(!is_text(reaction), "{reaction}");
    }
    for reaction in ["call me", "555-0100", "example.com", "5️⃣5️⃣5️⃣", "打电话"] {
        assert!(is_text(reaction), "{reaction}");
    }
}

#[test]
fn moderation_follows_its_permission_and_by_default_a_backend_that_runs_the_group() {
    let team = &mut Team::new(false);
    for (moderate, allowed) in [
        (Allowed::Unspecified, [false, false]),
        (Allowed::Admins, [true, true]),
        (Allowed::Owners, [false, true]),
        (Allowed::Backend, [false, false]),
    ] {
        team.configure(GroupPermissions {
            moderate: moderate.into(),
            ..run_by_backend()
        });
        for (who, is_allowed) in [team.adm, team.ann].into_iter().zip(allowed) {
            let expected = is_allowed.then_some(()).ok_or(Code::NotAllowed);
            let (msg_id, cid) = (team.say(team.bob, "a complaint").unwrap(), team.cid);
            assert_eq!(
                who.operate(&mut team.node, team.group, msg_id, Op::Delete),
                expected
            );
            assert_eq!(in_group(team, who, cid, terms(false, 0)), expected);
        }
    }
}

#[test]
fn a_session_from_before_the_finalization_applies_the_new_rules() {
    let level = crate::base::level::NodeLevel::new(Level(4));
    let node = &mut Node::with(2, 5, |host, _| host.level = level.clone());
    let ann = User::attach(node, "ann", 1);
    in_app(node, "ann", terms(false, 0));
    let set = Body::ProfileSet(frame::ProfileSet {
        custom: Some("rude".into()),
        ..Default::default()
    });
    ann.ask(node, set.clone()).unwrap();
    level.raise(Level(5));
    node.run(3_000);
    assert_eq!(ann.ask(node, set), Err(Code::Muted));
}

#[test]
fn a_profile_that_waits_for_the_hook_meets_a_mute() {
    let Team { mut node, bob, .. } = Team::new(false);
    let node = &mut node;
    add_hook(node, EventKind::BeforePublish.bit());
    let hooks = [("default".into(), true)];
    node.session_settings.hooks.set(hooks.into());
    let set = frame::ProfileSet {
        display_name: Some("rude".into()),
        ..Default::default()
    };
    node.frame(bob.session, 101, Body::ProfileSet(set));
    in_app(node, "bob", terms(false, 0));
    let (req, verdict) = (101, Verdict::Allow.into());
    node.input(
        bob.session,
        Input::Host(ToSession::Verdict { req, verdict }),
    );
    assert_eq!(node.wait_error(bob.session, 101), Code::Muted);
}

#[test]
fn a_declaration_names_only_files_and_never_their_keys() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let url = format!("/v1/media/{:064x}", 7);
    for (file, expected) in [
        (url.clone(), Ok(())),
        (format!("{url}#chatd-key=AAAA"), Err(Code::InvalidArgument)),
        ("rude".into(), Err(Code::InvalidArgument)),
    ] {
        let (files, replaces) = (vec![file], 0);
        let send = frame::Send {
            declaration: Some(Box::new(frame::Declaration { files, replaces })),
            ..send_to(&mut node, bob.id, "text")
        };
        assert_eq!(ann.write(&mut node, Body::Send(send)).map(drop), expected);
    }
}
