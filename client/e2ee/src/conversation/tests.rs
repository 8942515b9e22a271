//! Tests conversations with real MLS data and events that the test orders itself.

use chat_wire::frame::{MlsDevice, content::Kind, event::What};
use mls_rs::MlsMessage;

use super::*;
use crate::{
    Plaintext,
    entry::fold,
    keys::{DAY_S, Secrets},
    safety_number,
};

const GROUP: GroupId = GroupId(1 << 63 | 7);
const NOW_S: u64 = 1_800_000_000;

struct Member {
    keys: Keys,
    conversation: Conversation,
}

impl Member {
    fn new(user: u64) -> Self {
        let keys = Keys::new(Secrets::generate(MlsDevice { user, device: 1 }).unwrap());
        let conversation = Conversation::new(&keys, GROUP, State::default()).unwrap();
        Self { keys, conversation }
    }

    fn addition(&mut self) -> Addition {
        Addition {
            device: self.keys.me(),
            package: self.keys.new_package(false, NOW_S).unwrap(),
        }
    }

    fn event(&self, what: What) -> frame::Event {
        frame::Event {
            msg_id: self.conversation.state.msg_id + 1,
            ts_ms: 1,
            sender: self.keys.me().user,
            what: Some(what),
            ..Default::default()
        }
    }

    fn commit(&mut self, additions: Vec<Addition>, removed: Vec<MlsDevice>) -> frame::Event {
        let epoch = self.conversation.state.epoch;
        let request = frame::MlsCommit {
            group: if epoch == 0 { 0 } else { GROUP.0 },
            epoch,
            removed,
            ..Default::default()
        };
        (self
            .conversation
            .prepare(&self.keys, request, additions, NOW_S))
        .unwrap();
        let request = self.conversation.state.commit.clone().unwrap().request;
        let mls = frame::MlsChange {
            device: 1,
            epoch,
            commit: request.commit,
            welcome: request.welcome,
            added: request.added,
            removed: request.removed,
            reset: false,
        };
        self.event(What::GroupChange(frame::GroupChange {
            mls: Some(mls),
            ..Default::default()
        }))
    }

    fn message(&mut self, plaintext: Plaintext) -> frame::Event {
        self.conversation.state.unsent = Some(OwnMessage {
            plaintext: plaintext.frame,
            ..Default::default()
        });
        self.conversation.encrypt(ClientId([1; 16])).unwrap();
        let own = self.conversation.state.unsent.clone().unwrap();
        self.event(What::Message(frame::Message {
            content: Some(frame::Content {
                kind: own.encrypted.map(Kind::Encrypted),
            }),
            client_msg_id: own.id,
            ..Default::default()
        }))
    }

    /// Processes an event, and restarts from the stored state.
    fn take(&mut self, event: &frame::Event) -> Entry {
        self.conversation.process(&self.keys, event.clone());
        let entry = self.conversation.entries.pop().unwrap();
        self.conversation.freeze(&self.keys).unwrap();
        let state = State::decode(&self.conversation.state.encode_to_vec()[..]).unwrap();
        self.conversation = Conversation::new(&self.keys, GROUP, state).unwrap();
        entry
    }
}

fn three() -> [Member; 3] {
    let mut all = [1, 2, 3].map(Member::new);
    let additions = vec![all[1].addition(), all[2].addition()];
    let created = all[0].commit(additions, Vec::new());
    for member in &mut all {
        assert_eq!(member.take(&created).added.len(), 3);
    }
    all
}

fn change_of(event: &mut frame::Event) -> &mut frame::MlsChange {
    match &mut event.what {
        Some(What::GroupChange(change)) => change.mls.as_mut().unwrap(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_removed_device_that_keeps_its_keys_cannot_reach_the_next_epoch() {
    let [mut ann, mut bob, eve] = three();
    let mut removal = ann.commit(Vec::new(), vec![eve.keys.me()]);
    for member in [&mut ann, &mut bob] {
        let removed = member.take(&removal).removed;
        assert_eq!(removed, std::slice::from_ref(&eve.keys.secrets.me));
    }
    let later = ann.message(Plaintext::text("later"));
    assert_eq!(bob.take(&later).problem, None);

    let mut kept = eve.conversation.mls.unwrap();
    let commit = MlsMessage::from_bytes(&change_of(&mut removal).commit).unwrap();
    assert!(commit.commit_path_leaf_node().is_some(), "the keys change");
    kept.process_incoming_message(commit).unwrap();
    let data = ann.conversation.state.unsent.clone().unwrap().encrypted;
    let later = MlsMessage::from_bytes(&data.unwrap().data).unwrap();
    assert!(kept.process_incoming_message(later).is_err());
    let secret = ann.conversation.export(b"label", b"", 16).unwrap();
    assert_eq!(bob.conversation.export(b"label", b"", 16).unwrap(), secret);
    assert_ne!(
        kept.export_secret(b"label", b"", 16).unwrap()[..],
        secret[..]
    );
}

#[test]
fn a_commit_that_only_declares_a_removal_is_not_followed() {
    let [mut ann, mut bob, eve] = three();
    let mut commit = ann.commit(Vec::new(), Vec::new());
    change_of(&mut commit).removed = vec![eve.keys.me()];
    let problem = bob.take(&commit).problem.unwrap();
    assert!(
        problem.contains("does not do what it declares"),
        "{problem}"
    );
    assert!(!bob.conversation.is_joined());
}

#[test]
fn a_false_sender_a_replay_and_plaintext_are_not_shown() {
    let [mut ann, mut bob, _] = three();
    let mut forged = ann.message(Plaintext::text("hello"));
    ann.take(&forged);
    forged.sender = 3;
    let real = ann.message(Plaintext::text("hello"));
    let replay = frame::Event {
        msg_id: real.msg_id + 1,
        ..real.clone()
    };
    let plain = frame::Event {
        msg_id: real.msg_id + 2,
        ..ann.event(What::Message(frame::Message {
            content: Some(chat_client::Content::text("hello").into_frame()),
            ..Default::default()
        }))
    };
    let shown = [forged, real, replay, plain].map(|event| bob.take(&event).event.what.is_some());
    assert_eq!(shown, [false, true, false, false]);
}

#[test]
fn a_device_with_an_invalid_package_is_skipped() {
    let [mut ann, ..] = three();
    let (mut good, mut stolen, mut broken) = (Member::new(4), Member::new(5), Member::new(6));
    let mut additions = vec![good.addition(), stolen.addition(), broken.addition()];
    additions[1].device.user = 9;
    let mut bytes = additions[2].package.to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    additions[2].package = bytes.into();
    let commit = ann.commit(additions, Vec::new());
    let request = &ann.conversation.state.commit.as_ref().unwrap().request;
    assert_eq!((request.added.len(), request.skipped.len()), (1, 2));
    let before = safety_number(&ann.conversation.state.leaves);
    let numbers = [&mut ann, &mut good].map(|member| {
        member.take(&commit);
        safety_number(&member.conversation.state.leaves)
    });
    assert!(numbers[0] == numbers[1] && numbers[0] != before);
    assert_eq!(before.len(), 60 + 11);
}

#[test]
fn only_the_author_edits_and_each_user_reacts_once() {
    let mut all = three();
    let text = chat_client::Content::text;
    let mut log = Vec::new();
    for (author, plaintext) in [
        (0, Plaintext::text("first")),
        (0, Plaintext::edit(2, text("second"))),
        (1, Plaintext::edit(2, text("forged"))),
        (1, Plaintext::reaction(2, "+", false)),
        (1, Plaintext::reaction(2, "+", false)),
        (2, Plaintext::reaction(2, "+", true)),
    ] {
        let event = all[author].message(plaintext);
        log.extend(all.each_mut().map(|it| it.take(&event)).into_iter().take(1));
    }
    let [shown] = &fold(log, chat_wire::ids::UserId(2))[..] else {
        panic!("there is one message");
    };
    let Some(What::Message(message)) = &shown.event.what else {
        panic!("{shown:?}");
    };
    assert_eq!(message.content, Some(text("second").into_frame()));
    let reaction = &shown.event.reactions[0];
    assert_eq!((reaction.count, reaction.mine), (1, true));
}

#[test]
fn the_server_cannot_hide_or_relabel_a_change_of_devices() {
    let [mut ann, mut bob, _] = three();
    let mut new = Member::new(4);
    let mut commit = ann.commit(vec![new.addition()], Vec::new());
    (commit.deleted, commit.hidden) = (true, true);
    if let Some(What::GroupChange(change)) = &mut commit.what {
        change.set_kind(frame::group_change::Kind::Renamed);
    }
    let mut own = frame::Event {
        sender: 3,
        ..commit.clone()
    };
    (change_of(&mut own).added, change_of(&mut own).reset) = (Vec::new(), true);
    for mut entry in [ann.take(&own), bob.take(&commit)] {
        assert_eq!(entry.added, std::slice::from_ref(&new.keys.secrets.me));
        let event = &mut entry.event;
        assert_eq!(
            (event.sender, event.deleted, event.hidden),
            (1, false, false)
        );
        assert!(matches!(&event.what, Some(What::GroupChange(change)) if change.kind == 0));
        let change = change_of(event);
        assert_eq!(
            (&change.added[..], change.reset),
            (&[new.keys.me()][..], false)
        );
    }
}

#[test]
fn a_welcome_with_a_false_sender_or_a_replayed_one_is_refused() {
    let (mut ann, mut bob) = (Member::new(1), Member::new(2));
    let created = ann.commit(vec![bob.addition()], Vec::new());
    let problems = [(1, 3), (2, 1), (3, 1)].map(|(msg_id, sender)| {
        let event = frame::Event {
            msg_id,
            sender,
            ..created.clone()
        };
        bob.take(&event).problem.unwrap_or_default()
    });
    assert_eq!(
        problems,
        [
            "another device signed the welcome",
            "",
            "the welcome was used before"
        ]
    );
}

#[test]
fn a_long_run_of_messages_makes_both_sides_want_a_new_epoch() {
    let [mut ann, mut bob, _] = three();
    for _ in 0..1_025 {
        ann.message(Plaintext::text("missed"));
    }
    assert!(ann.conversation.needs_new_epoch() && !bob.conversation.needs_new_epoch());
    let late = ann.message(Plaintext::text("too far ahead"));
    ann.take(&late);
    assert!(bob.take(&late).problem.is_some() && bob.conversation.needs_new_epoch());
    let update = bob.commit(Vec::new(), Vec::new());
    for member in [&mut ann, &mut bob] {
        member.take(&update);
        assert!(!member.conversation.needs_new_epoch());
    }
    assert_eq!(
        bob.take(&ann.message(Plaintext::text("readable"))).problem,
        None
    );
}

#[test]
fn a_package_is_valid_for_its_lifetime_and_its_keys_outlast_one_renewal() {
    let (mut ann, mut bob) = (Member::new(1), Member::new(2));
    let addition = bob.addition();
    let is_valid = |now_s| addition.message(now_s).is_some();
    assert!(is_valid(NOW_S + 89 * DAY_S) && !is_valid(NOW_S + 90 * DAY_S));
    assert!(
        !is_valid(NOW_S - 642 * DAY_S),
        "it would last over 730 days"
    );
    let mut created = ann.commit(vec![addition], Vec::new());
    let can_join = [0, 30, 60].map(|days| {
        bob.keys.renewed(NOW_S + days * DAY_S);
        bob.keys.join(&change_of(&mut created).welcome).is_ok()
    });
    assert_eq!(can_join, [true, true, false]);
}

#[test]
fn content_that_a_member_may_not_send_is_not_shown() {
    let [mut ann, mut bob, _] = three();
    let mut system = Plaintext::text("");
    if let Some(frame::mls_plaintext::What::Message(message)) = &mut system.frame.what {
        *message = chat_wire::overlay::placeholder(message);
    }
    for plaintext in [
        system,
        Plaintext::text(""),
        Plaintext::reaction(2, "\n", false),
    ] {
        let event = ann.message(plaintext);
        ann.take(&event);
        let entry = bob.take(&event);
        assert!(
            entry.event.what.is_none() && entry.problem.is_some(),
            "{entry:?}"
        );
    }
}

#[test]
fn the_key_updates_of_devices_are_spread_over_the_seventh_day() {
    let week = std::time::Duration::from_secs(7 * DAY_S);
    let ages = (1..=20).map(|user| Member::new(user).keys.update_age(week).as_secs());
    let ages: std::collections::BTreeSet<_> = ages.collect();
    assert!(ages.len() >= 10, "{ages:?}");
    assert!(
        ages.iter()
            .all(|age| (6 * DAY_S + 1..=7 * DAY_S).contains(age))
    );
}
