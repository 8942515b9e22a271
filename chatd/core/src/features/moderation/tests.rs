//! Tests moderation through sessions.

mod extras;
mod limits;
mod removals;
mod texts;

use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    frame::{self, Body, GroupPermissions, content::Kind, target::To},
    ids::{SessionId, UserId},
};

use crate::base::level::Level;
use crate::features::directory;
use crate::replication::placement::map::SYSTEM;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::service::moderation::ShownReport;
use crate::rpc::service::{Call, Query, Reply};
use crate::rpc::session::ToSession;
use crate::rpc::verdict::Verdict;
use crate::runtime::dispatch::acting::Actor;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::{Op, User, send_to};
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::command::erasure::{Erase, EraseStep, Erasure};
use crate::schema::command::moderation::Resolve;
use crate::schema::command::queues::{Endpoint, WebhookChange};
use crate::schema::command::sanction::SanctionChange;
use crate::schema::rows::directory::List;
use crate::schema::rows::moderation::ReportId;
use crate::schema::settings::subscription::{EventKind, Subscription};
use crate::session::Input;

fn terms(ban: bool, duration_seconds: u32) -> SanctionChange {
    SanctionChange {
        ban,
        lift: false,
        duration_seconds,
        reason: "spam".into(),
    }
}

fn lifted(ban: bool) -> SanctionChange {
    SanctionChange {
        lift: true,
        ..terms(ban, 0)
    }
}

fn in_group(
    team: &mut Team,
    actor: User,
    target: User,
    change: SanctionChange,
) -> Result<(), Code> {
    let sanction = frame::GroupSanction {
        op_id: team.node.op_id(),
        group: team.group,
        user: Some(frame::Target {
            to: Some(To::User(target.id)),
        }),
        ban: change.ban,
        lift: change.lift,
        duration_seconds: change.duration_seconds,
        reason: change.reason,
    };
    let answer = actor.ask(&mut team.node, Body::GroupSanction(sanction));
    team.node.run(80);
    answer.map(drop)
}

fn listed(team: &mut Team) -> Vec<(String, bool)> {
    let get = frame::SanctionsGet {
        group: team.group,
        ..Default::default()
    };
    let Body::SanctionsPage(page) = team.adm.page(&mut team.node, Body::Sanctions(get)) else {
        panic!("no page");
    };
    page.sanctions
        .into_iter()
        .map(|it| (it.name, it.ban))
        .collect()
}

fn in_app(node: &mut Node, name: &str, change: SanctionChange) {
    let account = Box::new(Account {
        app: "default".into(),
        user: UserId::of("default", name).0,
        name: name.into(),
        change: Some(AccountChange::Sanction(change)),
    });
    let shard = node.shard_of(name);
    node.request(|origin| {
        Ok(ToShard {
            shard,
            epoch: 1,
            request: Request::Account { origin, account },
        })
    })
    .unwrap();
}

fn last_error(node: &Node, session: SessionId) -> frame::Error {
    let errors = node.frames(session).filter_map(|frame| match &frame.body {
        Some(Body::Error(error)) => Some(error.clone()),
        _ => None,
    });
    errors.last().unwrap()
}

fn text(text: &str) -> frame::Content {
    Kind::Text(text.into()).into()
}

fn reports(node: &mut Node) -> Vec<ShownReport> {
    let (app, from) = (Subscription::hash_of("default"), ReportId::default());
    let mut all = Vec::new();
    for shard in node.settings.map.shards().collect::<Vec<_>>() {
        match node.call(
            shard,
            Call::Read(Query::Reports {
                app,
                from,
                limit: 200,
            }),
        ) {
            Ok(Reply::Reports(page)) => all.extend(page.items),
            other => panic!("no reports but {other:?}"),
        }
    }
    all.sort_by_key(|it| it.report.id);
    all
}

fn report(node: &mut Node, who: User, conversation: u64, msg_id: i64) -> Result<(), Code> {
    let report = frame::Report {
        conversation,
        msg_id,
        reason: "rude".into(),
        content: Some(text("invented")),
    };
    who.ask(node, Body::Report(report)).map(drop)
}

#[test]
fn a_ban_from_a_group_removes_the_member_and_refuses_a_return_until_it_ends() {
    for channel in [false, true] {
        let team = &mut Team::new(channel);
        let (ann, adm, bob, sue) = (team.ann, team.adm, team.bob, team.sue);
        team.configure(GroupPermissions {
            open: Some(true),
            ..Default::default()
        });
        assert_eq!(
            in_group(team, adm, ann, terms(true, 0)),
            Err(Code::NotAllowed)
        );
        assert_eq!(
            in_group(team, adm, ann, terms(false, 0)),
            Err(Code::NotAllowed)
        );
        assert_eq!(
            in_group(team, ann, ann, terms(false, 0)),
            Err(Code::InvalidArgument)
        );
        in_group(team, adm, bob, terms(true, 0)).unwrap();
        assert_eq!(listed(team), [("bob".into(), true)]);
        in_group(team, adm, sue, terms(true, 2)).unwrap();
        assert_eq!(team.say(bob, "x"), Err(Code::NotMember));
        assert_eq!(
            (team.join(bob), team.join(sue)),
            (Err(Code::Banned), Err(Code::Banned))
        );
        assert!(
            last_error(&team.node, bob.session)
                .message
                .ends_with("spam")
        );
        let members = vec!["new".into(), "bob".into()];
        let add = frame::GroupAdd {
            op_id: team.node.op_id(),
            group: team.group,
            members,
        };
        assert_eq!(
            team.node.act("server", Body::GroupAdd(add)),
            Err(Code::Banned)
        );
        team.node
            .run(last_error(&team.node, sue.session).retry_after_ms.into());
        assert_eq!(team.join(sue).unwrap().members, 4);
        in_group(team, adm, bob, lifted(true)).unwrap();
        team.join(bob).unwrap();
        assert_eq!(listed(team), []);
        team.configure(GroupPermissions {
            remove: frame::Allowed::Backend.into(),
            ..Default::default()
        });
        assert_eq!(
            in_group(team, adm, sue, lifted(true)),
            Err(Code::NotAllowed)
        );
    }
}

#[test]
fn a_mute_refuses_new_content_but_answers_retries_and_ends_by_itself() {
    for is_in_app in [false, true] {
        let team = &mut Team::new(false);
        let (group, bob) = (team.group, team.bob);
        team.configure(GroupPermissions {
            open: Some(true),
            ..Default::default()
        });
        let first = Body::Send(send_to(&mut team.node, group, "first"));
        let id = bob.write(&mut team.node, first.clone()).unwrap().msg_id;
        let mute = |team: &mut Team, change| match is_in_app {
            true => in_app(&mut team.node, "bob", change),
            false => in_group(team, team.adm, bob, change).unwrap(),
        };
        mute(team, terms(false, 3));
        team.leave(bob);
        team.join(bob).unwrap();
        let second_device = User::attach(&mut team.node, "bob", 2);
        for who in [bob, second_device] {
            assert_eq!(team.say(who, "x"), Err(Code::Muted));
        }
        assert_eq!(
            bob.try_say(&mut team.node, team.ann.id, "x").is_err(),
            is_in_app
        );
        for op in [Op::Edit("x"), Op::React("x")] {
            assert_eq!(bob.operate(&mut team.node, group, id, op), Err(Code::Muted));
        }
        let floor = frame::FloorRequest {
            conversation: group,
            ..Default::default()
        };
        assert_eq!(
            bob.ask(&mut team.node, Body::FloorRequest(floor)),
            Err(Code::Muted)
        );
        let wait_ms = last_error(&team.node, bob.session).retry_after_ms;
        assert!(bob.write(&mut team.node, first).unwrap().duplicate);
        bob.operate(&mut team.node, group, id, Op::Delete).unwrap();
        team.node.run(wait_ms.into());
        team.say(bob, "later").unwrap();
        mute(team, terms(false, 0));
        assert_eq!(team.say(bob, "x"), Err(Code::Muted));
        mute(team, lifted(false));
        team.say(bob, "lifted").unwrap();
        assert_eq!(
            team.history(team.cid),
            ["(no text) (deleted)", "later", "lifted"]
        );
    }
}

#[test]
fn a_ban_from_the_app_closes_sessions_and_refuses_new_ones_until_it_ends() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    let connect = |node: &mut Node| {
        let session = node.open(Encoding::Proto);
        let hello = frame::Hello {
            capabilities: vec!["moderation".into()],
            ..Node::hello("bob", 7, None)
        };
        node.frame(session, 0, Body::Hello(hello));
        node.run(100);
        session
    };
    let modern = connect(node);
    in_app(node, "bob", terms(true, 2));
    assert_eq!(
        [bob.session, modern].map(|it| node.closed(it)),
        [Some(Code::BadToken), Some(Code::Banned)]
    );
    ann.say(node, bob.id, "kept");
    node.crash();
    let refused = connect(node);
    assert_eq!(node.closed(refused), Some(Code::Banned));
    node.run(2_000);
    let bob = User::attach(node, "bob", 1);
    assert!(node.texts(bob.session).contains(&"kept".into()));
}

#[test]
fn a_report_keeps_the_servers_copy_until_it_is_resolved() {
    for channel in [false, true] {
        let team = &mut Team::new(channel);
        let (group, bob, cid, sue) = (team.group, team.bob, team.cid, team.sue);
        let posted = team.say(bob, "first").unwrap();
        let node = &mut team.node;
        bob.operate(node, group, posted, Op::Edit("insult"))
            .unwrap();
        let direct = bob.say(node, cid.id, "threat");
        assert_eq!(report(node, sue, group, posted), Err(Code::NotMember));
        assert_eq!(report(node, sue, bob.id, direct), Err(Code::NotFound));
        assert_eq!(report(node, cid, group, posted + 1), Err(Code::NotFound));
        assert_eq!(
            report(node, bob, cid.id, direct),
            Err(Code::InvalidArgument)
        );
        if !channel {
            team.leave(cid);
        }
        let node = &mut team.node;
        for (theirs, own, id) in [(group, group, posted), (bob.id, cid.id, direct)] {
            report(node, cid, theirs, id).unwrap();
            bob.operate(node, own, id, Op::Delete).unwrap();
            report(node, cid, theirs, id).unwrap();
        }
        let all = reports(node);
        let shown = all.iter().map(|it| {
            (
                it.content.clone().unwrap(),
                &*it.report.author_name,
                it.report.is_verified,
            )
        });
        assert_eq!(
            shown.collect::<Vec<_>>(),
            [(text("insult"), "bob", true), (text("threat"), "bob", true)]
        );
        let (app, id) = (Subscription::hash_of("default"), all[0].report.id);
        let home = node.settings.map.shard_of(id.home());
        node.call(home, Call::Resolve(Resolve { app: app + 1, id }))
            .unwrap();
        assert_eq!(reports(node).len(), 2);
        node.call(home, Call::Resolve(Resolve { app, id })).unwrap();
        assert_eq!(reports(node), all[1..]);
    }
}

#[test]
fn the_backend_edits_and_deletes_any_message_and_then_the_group() {
    for channel in [false, true] {
        let team = &mut Team::new(channel);
        let (group, ann, bob, cid) = (team.group, team.ann, team.bob, team.cid);
        let [one, two] = ["one", "two"].map(|text| team.say(bob, text).unwrap());
        let direct = bob.say(&mut team.node, ann.id, "three");
        team.leave(bob);
        let mut act = |name, conversation, id, op: Op<'_>| {
            let frame = op.frame(&mut team.node, conversation, id);
            team.node.act(name, frame).map(drop)
        };
        assert_eq!(
            act("ann", group, one, Op::Edit("forged")),
            Err(Code::NotAllowed)
        );
        act("bob", group, one, Op::Edit("***")).unwrap();
        act("moderator", group, two, Op::Delete).unwrap();
        assert_eq!(act("sue", ann.id, direct, Op::Delete), Err(Code::NotFound));
        act("ann", bob.id, direct, Op::Delete).unwrap();
        assert_eq!(team.history(cid), ["*** (edited)", "(no text) (deleted)"]);
        assert!(bob.history(&mut team.node, ann.id)[0].deleted);

        let (limits, map) = (team.node.settings.limits, team.node.settings.map.clone());
        let server = Actor::new("default", "server", &limits, &map, Level::SUPPORTED);
        for members in [vec![ann.id], vec![team.adm.id, cid.id, bob.id]] {
            let remove = frame::GroupRemove {
                op_id: team.node.op_id(),
                group,
                members,
            };
            team.node
                .request(|origin| server.delete_group(&remove, origin, [0; 16]))
                .unwrap();
            assert_eq!(team.say(cid, "x"), Err(Code::NotFound));
        }
        for (name, who) in [("ann", ann), ("cid", cid), ("bob", bob)] {
            assert_eq!(team.history(who), [""; 0]);
            assert!(
                who.conversations(&mut team.node)
                    .iter()
                    .all(|it| it.conversation != group),
                "{name}"
            );
            let fresh = User::attach(&mut team.node, name, 2);
            assert_eq!(fresh.live(&team.node, group), []);
        }
        let last = team.node.events(cid.session).pop().unwrap().what;
        assert!(matches!(last, Some(frame::event::What::GroupChange(change)) if change.deleted));
    }
}

#[test]
fn messages_leave_the_hook_in_their_order_and_retries_get_their_first_answer() {
    let team = &mut Team::new(false);
    let (group, bob) = (team.group, team.bob);
    let endpoint = Endpoint {
        id: 9,
        app: "default".into(),
        name: "filter".into(),
        events: EventKind::BeforeSend.bit(),
        ..Default::default()
    };
    team.node
        .call(
            SYSTEM,
            Call::Webhook(WebhookChange {
                endpoint,
                delete: false,
                keep_secret: false,
                keep_fails_closed: false,
            }),
        )
        .unwrap();
    let node = &mut team.node;
    let sends = ["one", "two", "three"].map(|text| Body::Send(send_to(node, group, text)));
    assert_eq!(
        bob.ask(node, sends[0].clone()),
        Err(Code::Unavailable),
        "this node does not know the hook"
    );
    let by_backend = send_to(node, group, "zero");
    node.act("bob", Body::Send(by_backend)).unwrap();
    node.session_settings
        .hooks
        .set([("default".to_owned(), false)].into());
    let decide = |node: &mut Node, verdict| {
        let (session, question) = node.questions.pop().unwrap();
        let (req, verdict) = (question.req, Box::new(verdict));
        node.input(session, Input::Host(ToSession::Verdict { req, verdict }));
        node.run(80);
        question.message.content.unwrap()
    };
    let rejected = || Verdict::Refuse(Refusal::new(Code::Rejected, "no"));
    for (req, send) in (101..).zip(&sends) {
        node.frame(bob.session, req, send.clone());
    }
    assert_eq!(decide(node, rejected()), text("three"));
    decide(node, Verdict::Replace(text("2")));
    assert_eq!(
        [102, 103].map(|req| node.answer(bob.session, req)),
        [None, None]
    );
    decide(node, Verdict::Allow);
    let [one, two] = [101, 102].map(|req| node.wait_sent(bob.session, req).msg_id);
    assert_eq!(node.wait_error(bob.session, 103), Code::Rejected);
    for (req, verdict) in [(104, rejected()), (105, Verdict::Replace(text("other")))] {
        node.frame(bob.session, req, sends[1].clone());
        decide(node, verdict);
        assert_eq!(node.wait_sent(bob.session, req).msg_id, two);
    }
    for (req, verdict) in [(106, Verdict::Replace(text("1"))), (107, rejected())] {
        let edit = Op::Edit("rude").frame(node, group, one);
        node.frame(bob.session, req, edit);
        assert_eq!(decide(node, verdict), text("rude"));
    }
    assert_eq!(node.wait_error(bob.session, 107), Code::Rejected);
    bob.operate(node, group, one, Op::React("+")).unwrap();
    let held = send_to(node, group, "held");
    node.frame(bob.session, 200, Body::Send(held));
    in_app(node, "bob", terms(false, 0));
    decide(node, Verdict::Allow);
    assert_eq!(node.wait_error(bob.session, 200), Code::Muted);
    let other = User::attach(node, "other/bob", 1);
    other.say(node, other.id, "another app has no hook");
    assert_eq!(team.history(team.cid), ["zero", "1 (edited) +×1", "2"]);
}

#[test]
fn members_who_may_add_and_remove_neither_ban_nor_learn_the_reason_of_a_ban() {
    let team = &mut Team::new(false);
    let (adm, bob, cid) = (team.adm, team.bob, team.cid);
    team.configure(GroupPermissions {
        add: frame::Allowed::Members.into(),
        remove: frame::Allowed::Members.into(),
        ..Default::default()
    });
    assert_eq!(
        in_group(team, bob, cid, terms(true, 0)),
        Err(Code::NotAllowed)
    );
    in_group(team, adm, cid, terms(true, 0)).unwrap();
    let add = Body::GroupAdd(frame::GroupAdd {
        op_id: team.node.op_id(),
        group: team.group,
        members: vec!["cid".into()],
    });
    assert_eq!(bob.ask(&mut team.node, add), Err(Code::Banned));
    assert!(!last_error(&team.node, bob.session).message.contains("spam"));
}

#[test]
fn a_user_is_listed_until_both_the_ban_and_the_mute_in_the_app_are_lifted() {
    let node = &mut Team::new(false).node;
    let (app, list) = (Subscription::hash_of("default"), List::Sanctioned);
    for (change, count) in [
        (terms(true, 0), 1),
        (terms(false, 0), 1),
        (lifted(false), 1),
        (lifted(true), 0),
    ] {
        in_app(node, "bob", change);
        let store = node.host.store(node.shard_of("bob")).unwrap();
        let page = directory::read::page(store, app, list, None, 9).unwrap();
        assert_eq!(page.entries.len(), count);
    }
}

#[test]
fn a_report_from_the_earlier_history_has_the_text_that_this_history_shows() {
    let mut team = Team::new(false);
    let (group, bob, cid) = (team.group, team.bob, team.cid);
    team.open(true);
    let id = team.say(bob, "hello").unwrap();
    team.leave(cid);
    bob.operate(&mut team.node, group, id, Op::Edit("a threat"))
        .unwrap();
    team.join(cid).unwrap();
    assert_eq!(team.history(cid), ["a threat (edited)"]);
    report(&mut team.node, cid, group, id).unwrap();
    assert_eq!(reports(&mut team.node)[0].content, Some(text("a threat")));
}

#[test]
fn a_report_shows_no_edit_from_the_inbox_of_an_erased_reporter() {
    let Team {
        mut node, bob, cid, ..
    } = Team::new(false);
    let node = &mut node;
    let id = bob.say(node, cid.id, "threat");
    report(node, cid, bob.id, id).unwrap();
    bob.operate(node, cid.id, id, Op::Edit("sorry")).unwrap();
    assert_eq!(reports(node)[0].current, Some(text("sorry")));
    let step = Some(EraseStep::Close(Erasure {
        id: 1,
        user: cid.id,
        ..Erasure::default()
    }));
    node.call(node.shard_of("cid"), Call::Erase(Erase { step }))
        .unwrap();
    let shown = reports(node).remove(0);
    assert_eq!((shown.content, shown.current), (Some(text("threat")), None));
}

#[test]
fn a_muted_user_pins_no_own_copy_of_a_message_to_an_erased_user() {
    let Team {
        mut node, bob, cid, ..
    } = Team::new(false);
    let node = &mut node;
    let msg_id = bob.say(node, cid.id, "hello");
    let step = Some(EraseStep::Close(Erasure {
        id: 1,
        user: cid.id,
        ..Erasure::default()
    }));
    node.call(node.shard_of("cid"), Call::Erase(Erase { step }))
        .unwrap();
    let answers = [terms(false, 0), lifted(false)].map(|change| {
        in_app(node, "bob", change);
        let pin = frame::Pin {
            op_id: node.op_id(),
            conversation: cid.id,
            msg_id,
            remove: false,
        };
        bob.write(node, Body::Pin(pin)).map(drop)
    });
    assert_eq!(answers, [Err(Code::Muted), Ok(())]);
}

#[test]
fn a_report_keeps_each_file_of_the_author_that_a_client_may_show() {
    let Team {
        mut node,
        group,
        ann,
        bob,
        cid,
        ..
    } = Team::new(false);
    let [in_path, in_query, thumbnail_url] =
        [(bob, 1), (bob, 2), (ann, 1)].map(|(it, id)| format!("{:016x}{id:016x}{:032x}", it.id, 7));
    let media = frame::MediaReference {
        url: format!("/v1/media/{in_path}?/v1/media/{in_query}"),
        thumbnail_url,
        ..Default::default()
    };
    let send = frame::Send {
        content: Some(Kind::Media(media).into()),
        ..send_to(&mut node, group, "")
    };
    let id = bob.write(&mut node, Body::Send(send)).unwrap().msg_id;
    report(&mut node, cid, group, id).unwrap();
    assert_eq!(reports(&mut node)[0].report.files, [in_query, in_path]);
}

#[test]
fn a_repeated_report_keeps_the_versions_that_the_reporter_has_seen() {
    for channel in [false, true] {
        let mut team = Team::new(channel);
        let (group, bob, cid) = (team.group, team.bob, team.cid);
        let id = team.say(bob, "hello").unwrap();
        for version in ["a", "b", "b", "c", "d", "e", "unseen"] {
            if version == "unseen" {
                team.leave(cid);
            }
            bob.operate(&mut team.node, group, id, Op::Edit(version))
                .unwrap();
            report(&mut team.node, cid, group, id).unwrap();
        }
        bob.operate(&mut team.node, group, id, Op::Delete).unwrap();
        report(&mut team.node, cid, group, id).unwrap();
        let shown = reports(&mut team.node).remove(0);
        assert_eq!(
            (shown.content, shown.later),
            (Some(text("a")), ["b", "c", "e"].map(text).to_vec())
        );
    }
}
