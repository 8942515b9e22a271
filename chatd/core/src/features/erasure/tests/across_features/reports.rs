//! Tests reports whose author or reporter has been erased before, and reports that race.

use chat_proto::limits::OPEN_REPORTS;

use super::{rejoining::share_history, *};
use crate::{
    command::{report::Report, subscription::Subscription},
    features::moderation::{command::Resolve, message::ShownReport, read},
    rows::moderation::ReportId,
};

/// A report as the leader proposes it, with its body.
fn propose(shards: &Shards, who: &Person, group: GroupId, msg_id: i64) -> (Report, Bytes) {
    let mut report = Report {
        app: who.app.into(),
        id: ReportId {
            msg_id,
            reporter: who.user().0,
            conversation: group.0,
        },
        reporter_name: who.name.clone(),
        reason: "rude".into(),
        ..Report::default()
    };
    let home = shards.home(group.key());
    let body = read::evidence(&shards.world().stores[&home], &mut report, Bytes::new());
    (report, body.unwrap())
}

fn commit(shards: &Shards, proposal: (Report, Bytes)) -> Result<(), Code> {
    let (report, body) = proposal;
    let home = shards.home(report.id.home());
    code(&shards.world().apply(home, report, &body))
}

fn report(shards: &Shards, who: &Person, group: GroupId, msg_id: i64) -> Result<(), Code> {
    commit(shards, propose(shards, who, group, msg_id))
}

fn list(shards: &Shards, group: GroupId) -> Vec<ShownReport> {
    let (home, app) = (shards.home(group.key()), Subscription::hash_of("default"));
    let page = read::reports(&shards.world().stores[&home], app, ReportId::default(), 500);
    page.unwrap().items
}

/// Erases a member without the messages, and adds a new account of that name.
fn renew(shards: &Shards, owner: &Person, group: GroupId, who: &Person) {
    shards.erase(who, false);
    shards.sign_in(who);
    shards.world().op(owner, group, Kind::Added, &[who]);
    shards.world().settle();
}

#[test]
fn a_message_that_has_outlived_its_author_is_reported_with_its_text_until_the_next_erasure() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = share_history(&shards, &alice, &[&bob]);
    let msg_id = shards.post(&bob, group, "the insult");
    renew(&shards, &alice, group, &bob);
    for reporter in [&alice, &bob] {
        assert_eq!(report(&shards, reporter, group, msg_id), Ok(()));
    }
    let count_texts = || {
        shards.purge();
        let reports = list(&shards, group).into_iter();
        reports.filter(|it| it.content.is_some()).count()
    };
    assert_eq!(count_texts(), 2);
    shards.erase(&bob, false);
    assert_eq!(count_texts(), 0);
}

#[test]
fn a_new_account_inherits_neither_a_report_nor_the_count_of_reports() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = share_history(&shards, &alice, &[&bob]);
    let ids: Vec<_> = (0..=OPEN_REPORTS)
        .map(|_| shards.post(&alice, group, "spam"))
        .collect();
    let (last, others) = ids.split_last().unwrap();
    let report_all = || {
        for id in others {
            assert_eq!(report(&shards, &bob, group, *id), Ok(()));
        }
    };
    report(&shards, &bob, group, *last).unwrap();
    report(&shards, &bob, group, ids[0]).unwrap();
    renew(&shards, &alice, group, &bob);
    report_all();
    let reports = list(&shards, group);
    let reasons = reports.iter().filter(|it| it.report.reason == "rude");
    assert_eq!((reports.len(), reasons.count()), (ids.len(), others.len()));
    let resolve = Resolve {
        app: Subscription::hash_of("default"),
        id: reports[others.len()].report.id,
    };
    let home = shards.home(group.key());
    shards.world().apply(home, resolve, &Bytes::new());
    assert_eq!(
        report(&shards, &bob, group, *last),
        Err(Code::LimitExceeded)
    );
}

#[test]
fn a_repetition_that_has_missed_a_version_is_refused_until_it_is_sent_again() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = shards.group_apart(&alice, &[&bob]);
    let msg_id = shards.post(&alice, group, "first");
    let propose_edit = |text| {
        shards
            .act(&alice, group.0, msg_id, Verb::Edit, text)
            .unwrap();
        propose(&shards, &bob, group, msg_id)
    };
    for texts in [["one", "two"], ["three", "four"]] {
        let answers = texts.map(propose_edit).map(|it| commit(&shards, it));
        assert_eq!(answers, [Ok(()), Err(Code::Unavailable)]);
        report(&shards, &bob, group, msg_id).unwrap();
    }
    assert_eq!(list(&shards, group)[0].later.len(), 3);
}
