//! Tests reports whose author or reporter has been erased before, and reports that race.

use chat_proto::limits::OPEN_REPORTS;

use super::rejoining::share_history;
use super::*;
use crate::features::moderation::read;
use crate::rpc::service::moderation::ShownReport;
use crate::runtime::fixtures::world::one_per_shard;
use crate::schema::command::moderation::Resolve;
use crate::schema::command::report::Report;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::moderation::{ReportCount, ReportId, report_count_key};
use crate::schema::settings::subscription::Subscription;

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

#[test]
fn the_report_of_a_new_account_has_no_version_of_the_one_that_it_replaces() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = share_history(&shards, &alice, &[&bob]);
    let msg_id = shards.post(&alice, group, "the insult");
    report(&shards, &bob, group, msg_id).unwrap();
    let edited = shards.act(&alice, group.0, msg_id, Verb::Edit, "polite");
    edited.unwrap();
    renew(&shards, &alice, group, &bob);
    let count_deletions = || {
        let home = shards.home(group.key());
        let state = rows::erasure::load_state(&shards.world().stores[&home]);
        state.unwrap().deletions
    };
    let before = count_deletions();
    report(&shards, &bob, group, msg_id).unwrap();
    let shown = list(&shards, group).remove(0);
    assert!(format!("{:?}", shown.content).contains("polite") && shown.later.is_empty());
    // An older run still has the replaced report.
    assert_eq!(count_deletions(), before + 1);
}

#[test]
fn a_report_and_its_count_get_no_new_field_below_level_5() {
    let (shards, [alice, bob, carol]) = (Shards::at(4), people());
    let group = share_history(&shards, &alice, &[&bob, &carol]);
    let msg_id = shards.post(&carol, group, "the insult");
    renew(&shards, &alice, group, &bob);
    renew(&shards, &alice, group, &carol);
    report(&shards, &bob, group, msg_id).unwrap();
    let key = report_count_key(bob.user().0);
    let count = shards.world().row(&key, group.key()).unwrap().header;
    assert_eq!(count[..], [8, 1]);
    assert_eq!(list(&shards, group)[0].report.author_erasure, 0);
}

#[test]
fn a_report_during_the_erasure_of_its_author_loses_its_text() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = shards.world().create(&alice, &[&bob]);
    let msg_id = shards.post(&bob, group, "the insult");
    let erasure = shards.request(&bob, false);
    report(&shards, &alice, group, msg_id).unwrap();
    run(remove(&shards, erasure));
    assert_eq!(list(&shards, group)[0].content, None);
}

#[test]
fn a_further_version_writes_the_same_report_before_and_after_a_rewrite() {
    let [alice, bob, _] = people();
    let rows = [false, true].map(|is_rewritten| {
        let shards = Shards::at(5);
        let group = shards.world().create(&alice, &[&bob]);
        let msg_id = shards.post(&bob, group, "first");
        report(&shards, &alice, group, msg_id).unwrap();
        let edited = shards.act(&bob, group.0, msg_id, Verb::Edit, "second");
        edited.unwrap();
        let proposal = propose(&shards, &alice, group, msg_id);
        let key = rows::moderation::report_key(Subscription::hash_of("default"), proposal.0.id);
        shards.erase(&bob, false);
        if is_rewritten {
            shards.purge();
        }
        commit(&shards, proposal).unwrap();
        shards.world().row(&key, group.key()).unwrap().header
    });
    assert_eq!(rows[0], rows[1]);
}

#[test]
fn a_file_of_two_versions_is_kept_once() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = shards.world().create(&alice, &[&bob]);
    let msg_id = shards.post(&alice, group, "first");
    let address = format!("{:016x}{:016x}{:032x}", alice.user().0, 1, 7);
    for text in ["second", "third"] {
        let edited = shards.act(&alice, group.0, msg_id, Verb::Edit, text);
        edited.unwrap();
        let mut proposal = propose(&shards, &bob, group, msg_id);
        proposal.0.files = vec![address.clone()];
        commit(&shards, proposal).unwrap();
    }
    assert_eq!(list(&shards, group)[0].report.files, [address]);
}

#[test]
fn an_own_copy_is_not_reported_after_the_deletion_of_its_group() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = moderation::create_external(&shards, &bob);
    let msg_id = shards.post(&alice, group, "the insult");
    let mut proposal = propose(&shards, &bob, group, msg_id);
    proposal.0.seen = Some(crate::schema::command::report::Seen {
        author: alice.user().0,
        ..Default::default()
    });
    moderation::delete_and_create(&shards, group, &bob);
    assert_eq!(commit(&shards, proposal), Err(Code::NotFound));
}

#[test]
fn a_doubling_moves_each_report_with_its_message_and_restarts_the_count() {
    let shards = Shards(RefCell::new(World::new(1)));
    let [ann, bob] = one_per_shard();
    shards.sign_in(&ann);
    shards.sign_in(&bob);
    let report_new = |group| report(&shards, &bob, group, shards.post(&ann, group, "spam"));
    let map = shards.world().settings.map().doubled();
    let groups = [1, 2].map(|shard| {
        let mut groups = (0..64).map(|_| shards.world().create(&ann, &[&bob]));
        groups.find(|it| map.shard_of(it.key()).0 == shard).unwrap()
    });
    assert_eq!(groups.map(report_new), [Ok(()); 2]);
    shards.world().double();
    for group in groups {
        let old = list(&shards, group);
        let (id, home) = (old[0].report.id, shards.home(group.key()));
        assert_eq!((old.len(), id.conversation), (1, group.0));
        assert!(old[0].content.is_some());
        report_new(group).unwrap();
        let app = Subscription::hash_of("default");
        shards
            .world()
            .apply(home, Resolve { app, id }, &Bytes::new());
        assert_eq!(list(&shards, group).len(), 1);
        let count =
            shards.world().stores[&home].load::<ReportCount>(&report_count_key(id.reporter));
        assert_eq!(count.unwrap().unwrap().open, 1);
    }
}
