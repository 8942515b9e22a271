//! Tests the limits and the feature level of fields, further files and the pictures of groups.

use chat_proto::limits::{AVATAR_URL_BYTES, MESSAGE_FIELDS_BYTES, NAME_BYTES};

use super::*;
use crate::base::level::NodeLevel;
use crate::runtime::fixtures::simulated::requests::{create_group, group_state};

fn with_extras(kind: Kind, fields: &str, urls: &[&str]) -> frame::Content {
    let extras = frame::Extras {
        fields: fields.into(),
        more_files: urls.iter().map(|it| file(it)).collect(),
    };
    frame::Content {
        kind: Some(kind),
        extras: Some(extras.into()),
    }
}

fn file(url: &str) -> frame::MediaReference {
    frame::MediaReference {
        url: url.into(),
        ..Default::default()
    }
}

fn with_fields(fields: &str) -> frame::Content {
    with_extras(Kind::Text("hello".into()), fields, &[])
}

/// A SEND with this content, and an EDIT of a new message.
fn send_and_edit(node: &mut Node, user: User, content: &frame::Content) -> [Body; 2] {
    let send = frame::Send {
        content: Some(content.clone()),
        ..send_to(node, user.id, "")
    };
    let edit = frame::Edit {
        msg_id: user.say(node, user.id, "plain"),
        op_id: node.op_id(),
        conversation: user.id,
        content: Some(content.clone()),
        mentions: Vec::new(),
    };
    [Body::Send(send), Body::Edit(edit)]
}

fn set_picture(node: &mut Node, group: u64, url: &str) -> Body {
    Body::GroupUpdate(frame::GroupUpdate {
        op_id: node.op_id(),
        group,
        name: String::new(),
        avatar_url: Some(url.into()),
    })
}

#[test]
fn fields_and_further_files_are_stored_whole_or_refused() {
    let node = &mut Node::new(2, 5);
    let ann = User::attach(node, "ann", 1);
    let long = |bytes: usize| with_fields(&format!(r#"{{"a":"{}"}}"#, "x".repeat(bytes - 8)));
    let deep = |levels| with_fields(&(r#"{"a":"#.repeat(levels) + "1" + &"}".repeat(levels)));
    let files = |urls: &[&str]| with_extras(Kind::Media(file("first")), "", urls);
    let custom = Kind::Custom(frame::Custom {
        r#type: "poll".into(),
        ..Default::default()
    });
    let (invalid, exceeded) = (Some(Code::InvalidArgument), Some(Code::LimitExceeded));
    for (content, error) in [
        (long(MESSAGE_FIELDS_BYTES), None),
        (long(MESSAGE_FIELDS_BYTES + 1), exceeded),
        (deep(32), None),
        (deep(33), exceeded),
        (deep(2_000), invalid),
        (with_fields("[1]"), invalid),
        (with_fields("{"), invalid),
        (files(&["url"; 9]), None),
        (files(&["url"; 10]), exceeded),
        (files(&["url", ""]), invalid),
        (with_extras(Kind::Text("a".into()), "", &["url"]), invalid),
        (with_extras(custom, "{}", &[]), invalid),
    ] {
        for request in send_and_edit(node, ann, &content) {
            assert_eq!(ann.write(node, request).err(), error);
        }
        let has_it = |it: &&frame::Event| matches!(&it.what, Some(frame::event::What::Message(it)) if it.content.as_ref() == Some(&content));
        let stored = ann.history(node, ann.id).iter().filter(has_it).count();
        assert_eq!(stored, if error.is_none() { 2 } else { 0 });
    }
}

#[test]
fn extras_are_refused_until_the_cluster_is_finalized() {
    let level = NodeLevel::new(Level(4));
    let node = &mut Node::with(2, 5, |host, _| host.level = level.clone());
    for error in [Some(Code::Unsupported), None] {
        let ann = User::attach(node, "ann", 1);
        let create = create_group(node.id(), &[]);
        let group = group_state(ann.ask(node, create).unwrap()).group;
        let [send, edit] = send_and_edit(node, ann, &with_fields("{}"));
        for request in [send, edit, set_picture(node, group, "url")] {
            assert_eq!(ann.ask(node, request).err(), error);
        }

        node.session_settings
            .hooks
            .set([("default".into(), false)].into());
        let (req, send) = (100, send_to(node, ann.id, "plain"));
        node.frame(ann.session, req, Body::Send(send));
        let verdict = Verdict::Replace(with_fields("{}")).into();
        node.input(
            ann.session,
            Input::Host(ToSession::Verdict { req, verdict }),
        );
        assert_eq!(
            matches!(node.wait(ann.session, req), Body::Sent(_)),
            error.is_none()
        );
        node.session_settings.hooks.set([].into());
        level.raise(Level(5));
        node.run(3_000);
    }
}

#[test]
fn the_longest_picture_reaches_many_new_members_with_the_longest_names() {
    for is_channel in [false, true] {
        let mut team = Team::new(is_channel);
        let (node, group, url) = (&mut team.node, team.group, "u".repeat(AVATAR_URL_BYTES));
        let too_long = set_picture(node, group, &format!("{url}u"));
        assert_eq!(team.adm.ask(node, too_long), Err(Code::InvalidArgument));
        for is_change in [true, false] {
            let request = set_picture(node, group, &url);
            let state = group_state(team.adm.ask(node, request).unwrap());
            assert_eq!((&state.avatar_url, state.msg_id != 0), (&url, is_change));
        }
        let members = Vec::from_iter((0..120).map(|it| format!("{it:0NAME_BYTES$}")));
        let add = frame::GroupAdd {
            op_id: node.op_id(),
            group,
            members: members.clone(),
        };
        node.act("server", Body::GroupAdd(add)).unwrap();
        node.run(200);
        for name in members.iter().step_by(20) {
            let listed = User::attach(node, name, 1).conversations(node).remove(0);
            assert_eq!((&*listed.name, &listed.avatar_url), ("team", &url));
        }
    }
}
