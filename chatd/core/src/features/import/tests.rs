//! Tests imports beside live messages.

use chat_proto::{
    error::Code,
    frame::{self, Body, content::Kind},
    ids::{ConversationId, GroupId, MSG_ID_EPOCH_MS, MsgId, UserId},
};

use super::request::{Importer, Stamp, backdated};
use crate::base::level::Level;
use crate::replication::placement::map::SYSTEM;
use crate::rpc::service::{Call, Query, Reply};
use crate::rpc::session::ToSession;
use crate::runtime::dispatch::acting::Actor;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::{Op, described};
use crate::runtime::fixtures::world::{World, message, person, refused};
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::command::erasure::{Erase, EraseStep, Erasure};
use crate::schema::command::groups::{GroupData, GroupOp};
use crate::schema::command::import::{ImportMark, ImportMessage};
use crate::schema::command::mls::MlsOp;
use crate::schema::command::queues::{Endpoint, WebhookChange};
use crate::schema::rows::erasure::Reopen;

const IN_2019: u64 = 1_560_000_000_000;
const IN_2025: u64 = 1_750_000_000_000;

/// Imports a message whose key is its text. `to` is a user's name, or else the id of a group.
pub(crate) fn import(
    node: &mut Node,
    (sender, to): (&str, &str),
    (unix_ms, ordinal): (u64, u16),
    text: &str,
    previous_id: i64,
) -> Result<frame::Sent, Code> {
    let (limits, map) = (node.settings.limits, node.settings.map.clone());
    let importer = Importer {
        app: "default",
        limits: &limits,
        now_ms: node.now.unix_ms,
    };
    let (to, to_name) = to.parse().map_or_else(
        |_| (UserId::of("default", to).into(), to),
        |id| (ConversationId(id), ""),
    );
    let message = frame::Message {
        content: Some(Kind::Text(text.into()).into()),
        ..Default::default()
    };
    let checked = importer.message(
        Stamp {
            unix_ms,
            ordinal,
            sender,
        },
        to,
        to_name,
        text,
        message,
    );
    match node.request(|origin| Ok(checked?.request(previous_id, &map, origin)))? {
        ToSession::Sent { sent, .. } => Ok(sent),
        other => panic!("no SENT but {other:?}"),
    }
}

fn as_import(node: &mut Node, name: &str, frame: Body) -> Result<(), Code> {
    let (limits, map) = (node.settings.limits, node.settings.map.clone());
    let actor = Actor::new("default", name, &limits, &map, Level::SUPPORTED);
    let external_id = matches!(frame, Body::GroupCreate(_)).then(|| "old".into());
    let request = |origin| match frame {
        Body::React(_) => actor.operation(frame, origin),
        _ => actor.group_op_with(
            frame,
            GroupData {
                external_id,
                custom: None,
                ..GroupData::default()
            },
            origin,
            [0; 16],
        ),
    };
    node.request(|origin| Ok(backdated(request(origin)?, MsgId::imported(IN_2019 - 1, 0))))
        .map(drop)
}

fn create(node: &mut Node, owner: &str, channel: bool) -> Result<(), Code> {
    let create = frame::GroupCreate {
        op_id: node.op_id(),
        name: "old".into(),
        channel,
        ..Default::default()
    };
    as_import(node, owner, Body::GroupCreate(create))
}

/// Erases a user who is in no group, and gives the name to a new account.
fn erase_and_renew(node: &mut Node, name: &str) {
    let (user, home) = (UserId::of("default", name).0, node.shard_of(name));
    let all: Vec<_> = node.settings.map.shards().collect();
    let close = Erasure {
        id: 1,
        user,
        ..Default::default()
    };
    let reopen = Reopen {
        shards: 0,
        erasure: 1,
        user,
        through_id: MsgId::new(node.now.unix_ms - MSG_ID_EPOCH_MS, home, 0).0,
    };
    for (step, shards) in [
        (EraseStep::Close(close), &all[..]),
        (EraseStep::Empty(reopen), &[home]),
        (EraseStep::Reopen(reopen), &all),
    ] {
        for shard in shards {
            let step = Some(step.clone());
            node.call(*shard, Call::Erase(Erase { step })).unwrap();
        }
    }
    let account = Account {
        app: "default".into(),
        user,
        name: name.into(),
        change: Some(AccountChange::Profile(frame::ProfileSet::default())),
    };
    node.propose(home, account);
    node.run(200);
}

#[test]
fn imported_ids_keep_their_time_and_their_order_across_the_start_of_2025() {
    let week = MSG_ID_EPOCH_MS + (1 << 29);
    let times = [
        315_532_800_000,
        IN_2019,
        MSG_ID_EPOCH_MS - 1,
        MSG_ID_EPOCH_MS,
        week - 1,
        week,
        IN_2025,
    ];
    let ids: Vec<_> = times
        .iter()
        .flat_map(|ms| [0, 1023].map(|it| MsgId::imported(*ms, it)))
        .collect();
    assert!(ids.is_sorted_by(|a, b| a < b) && ids.iter().all(|it| it.is_imported()));
    assert!(ids.iter().step_by(2).map(|it| it.unix_ms()).eq(times));
    let live = MsgId::new(IN_2025 - MSG_ID_EPOCH_MS, chat_proto::ids::ShardId(1), 0);
    assert!(!live.is_imported() && ids[13] < live && live < MsgId::imported(IN_2025 + 1, 0));
}

#[test]
fn direct_messages_sort_before_live_ones_take_operations_and_are_stored_once() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    ann.say(node, bob.id, "live");
    let all = [
        (("bob", "ann"), (IN_2025, 0), "three"),
        (("ann", "bob"), (IN_2019, 0), "one"),
        (("bob", "ann"), (IN_2019, 1), "two"),
    ];
    let [three, one, _] =
        all.map(|(users, time, text)| import(node, users, time, text, 0).unwrap().msg_id);
    for (who, other, id, op) in [
        (ann, bob, three, Op::React("+")),
        (bob, ann, one, Op::React("+")),
        (bob, ann, three, Op::Edit("3")),
        (ann, bob, one, Op::Delete),
    ] {
        who.operate(node, other.id, id, op).unwrap();
    }
    node.crash();
    node.run(200);
    for (users, time, text) in all {
        assert!(import(node, users, time, text, 0).unwrap().duplicate);
    }
    assert_eq!(
        import(node, ("ann", "bob"), (IN_2019, 0), "another", 0),
        Err(Code::Conflict)
    );
    for time in [IN_2019 / 1000, node.now.unix_ms + 60_000] {
        assert_eq!(
            import(node, ("ann", "bob"), (time, 0), "x", 0),
            Err(Code::InvalidArgument)
        );
    }
    let ann = crate::runtime::fixtures::simulated::users::User::attach(node, "ann", 1);
    let history = ann.history(node, bob.id);
    assert_eq!(
        history.iter().map(described).collect::<Vec<_>>(),
        ["(no text) (deleted)", "two", "3 (edited) +×1*", "live"]
    );
    assert_eq!(
        history[..3].iter().map(|it| it.ts_ms).collect::<Vec<_>>(),
        [IN_2019, IN_2019, IN_2025]
    );
    let mark = ImportMark {
        user: ann.id,
        conversation: bob.id,
        seen: MsgId::imported(IN_2019, 1023).0,
    };
    assert_eq!(ann.conversations(node)[0].unread, 2);
    node.call(node.shard_of("ann"), Call::ImportMark(mark))
        .unwrap();
    assert_eq!(ann.conversations(node)[0].unread, 1);
}

#[test]
fn a_group_takes_an_import_in_order_and_silently_until_it_is_in_use() {
    for channel in [false, true] {
        let team = &mut Team::new(false);
        team.group = GroupId::of_external("default", "old").0;
        let (group, bob, to, node) = (team.group, team.bob, team.group.to_string(), &mut team.node);
        let endpoint = Endpoint {
            id: 9,
            app: "default".into(),
            name: "all".into(),
            events: 0x3f,
            ..Default::default()
        };
        node.call(
            SYSTEM,
            Call::Webhook(WebhookChange {
                endpoint,
                delete: false,
                keep_secret: false,
                keep_fails_closed: false,
            }),
        )
        .unwrap();
        let to_phone = Some(frame::push_subscribe::To::Native(frame::NativePush {
            provider: "fcm".into(),
            token: "t".into(),
        }));
        bob.ask(
            node,
            Body::PushSubscribe(frame::PushSubscribe { to: to_phone }),
        )
        .unwrap();
        let set_up = |node: &mut Node| {
            create(node, "ann", channel).unwrap();
            let add = frame::GroupAdd {
                op_id: node.op_id(),
                group,
                members: vec!["bob".into(), "cid".into()],
            };
            as_import(node, "server", Body::GroupAdd(add)).unwrap();
        };
        set_up(node);
        let first = MsgId::imported(IN_2019, 0).0;
        assert_eq!(
            import(node, ("ann", &to), (IN_2025, 0), "two", first),
            Err(Code::OutOfOrder)
        );
        assert_eq!(
            import(node, ("gone", &to), (IN_2019, 0), "one", 0)
                .unwrap()
                .msg_id,
            first
        );
        let react = Op::React("+").frame(node, group, first);
        as_import(node, "ann", react).unwrap();
        import(node, ("ann", &to), (IN_2025, 0), "two", first).unwrap();
        assert_eq!(
            import(node, ("ann", &to), (IN_2019, 1), "late", 0),
            Err(Code::Conflict)
        );
        for shard in node.settings.map.shards().collect::<Vec<_>>() {
            assert!(
                matches!(node.call(shard, Call::Read(Query::Queues)), Ok(Reply::Queues { queues, .. }) if queues.is_empty())
            );
        }
        let listed = bob
            .conversations(node)
            .into_iter()
            .find(|it| it.conversation == group)
            .unwrap();
        assert_eq!(
            (listed.unread, listed.last_event.unwrap().ts_ms),
            (2, IN_2025)
        );

        team.leave(team.cid);
        team.say(bob, "live").unwrap();
        set_up(&mut team.node);
        assert!(
            import(&mut team.node, ("gone", &to), (IN_2019, 0), "one", 0)
                .unwrap()
                .duplicate
        );
        assert_eq!(team.say(team.cid, "x"), Err(Code::NotMember));
        assert_eq!(team.history(bob), ["one +×1", "two", "live"]);
    }
}

#[test]
fn a_new_account_with_an_erased_name_gets_nothing_from_an_import() {
    let Team {
        mut node, ann, sue, ..
    } = Team::new(false);
    let (node, group) = (&mut node, GroupId::of_external("default", "old").0);
    erase_and_renew(node, "sue");
    ann.say(node, sue.id, "welcome");
    assert_eq!(create(node, "sue", false), Err(Code::NotFound));
    create(node, "ann", false).unwrap();
    for users in [("sue", "ann"), ("ann", "sue"), ("sue", &group.to_string())] {
        let sent = import(node, users, (IN_2019, 0), "erased", 0).unwrap();
        assert!(sent.duplicate, "{users:?}");
    }
    assert_eq!(
        [sue.id, group].map(|it| ann.history(node, it).len()),
        [1, 0]
    );
    let home = node.shard_of("sue");
    let rows = |node: &Node| node.host.store(home).unwrap().rows().count();
    let before = rows(node);
    let mark = ImportMark {
        user: sue.id,
        conversation: UserId::of("default", "bob").0,
        seen: MsgId::imported(IN_2019, 0).0,
    };
    node.call(home, Call::ImportMark(mark)).unwrap();
    assert_eq!(rows(node), before);
}

#[test]
fn another_owner_or_another_message_is_not_taken_for_a_repetition() {
    let node = &mut Team::new(false).node;
    let to = &GroupId::of_external("default", "old").0.to_string();
    create(node, "ann", false).unwrap();
    assert_eq!(create(node, "bob", false), Err(Code::Conflict));
    import(node, ("ann", to), (IN_2019, 0), "one", 0).unwrap();
    for (sender, text) in [("ann", "another"), ("bob", "one")] {
        let outcome = import(node, (sender, to), (IN_2019, 0), text, 0);
        assert_eq!(outcome, Err(Code::Conflict));
    }
}

#[test]
fn an_encrypted_group_takes_no_import() {
    let (world, ann) = (&mut World::new(1), person("ann"));
    let id = world.id();
    let group = GroupId::of(ann.user(), id);
    world.commit_op(&GroupOp {
        name: "secret".into(),
        mls: Some(MlsOp {
            device: 1,
            ..MlsOp::default()
        }),
        ..world.op_command(&ann, group, id, frame::group_change::Kind::Created)
    });
    world.ts_ms += 10;
    let plain = ImportMessage {
        app: ann.app.into(),
        sender_name: ann.name,
        to: group.0,
        msg_id: MsgId::imported(world.ts_ms, 0).0,
        ..Default::default()
    };
    let effects = world.apply(world.home(group.key()), plain, &message("plain"));
    assert_eq!(refused(&effects), Code::NotAllowed);
}
