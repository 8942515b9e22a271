//! Tests the files whose messages and values are from before feature level 7.

use super::*;
use crate::schema::command::import::ImportMessage;

impl Shards {
    /// Sends a message that has a file, which is the only use that level 6 records.
    fn send_file(&self, from: &Person, to: u64, url: &str) -> i64 {
        let id = self.world().id();
        let mut send = self.world().send_command(from, to, id);
        let peer = people().into_iter().find(|it| it.user().0 == to);
        send.to_name = peer.map(|it| it.name);
        let conversation = ConversationId(to);
        let home = conversation.group().map_or(UserId(to).key(), GroupId::key);
        let home = self.home(home);
        let id = sent(self.world().apply(home, send, &with_file(url))).msg_id;
        self.world().settle();
        id
    }

    fn scan(&self, shards: &[ShardId]) {
        run(file_sweep::sweep(self, shards, true));
        self.world().settle();
    }

    fn upgrade(&self) {
        self.finalize_at(7);
        self.scan(&self.shards());
    }

    fn delete(&self, who: &Person, to: u64, id: i64) {
        self.act(who, to, id, Verb::Delete, "").unwrap();
    }
}

fn people() -> [Person; 4] {
    apart().1
}

fn with_retention() -> Shards {
    let shards = Shards(RefCell::new(World::with(Settings {
        retention_age_ms: 60_000,
        ..Shards::at(6).world().settings.clone()
    })));
    shards.world().rules = Rules::Six;
    shards
}

#[test]
fn an_earlier_file_ends_with_the_last_of_its_messages() {
    let (shards, [ann, bob, cat, _]) = (Shards::at(6), people());
    let group = shards.world().create(&cat, &[&ann, &bob]);
    // These fill several pages of the scan.
    let urls = Vec::from_iter((0..150).map(|_| shards.upload(&ann)));
    let posts = Vec::from_iter(urls.iter().map(|it| shards.send_file(&ann, group.0, it)));
    let direct = shards.send_file(&ann, bob.user().0, &urls[0]);
    let linked = shards.say(&bob, &cat, "text");
    let edit = shards.act(&bob, cat.user().0, linked, Verb::Edit, &urls[0]);
    edit.unwrap();
    let withdrawn = shards.say(&bob, &cat, &urls[0]);
    shards.delete(&bob, cat.user().0, withdrawn);
    shards.upgrade();
    assert_eq!(shards.files().len(), urls.len());
    for id in posts {
        shards.delete(&cat, group.0, id);
    }
    shards.delete(&ann, bob.user().0, direct);
    assert_eq!(shards.files(), urls[..1]);
    shards.delete(&bob, cat.user().0, linked);
    assert_eq!(shards.files(), [""; 0]);
}

#[test]
fn a_deleted_group_leaves_the_earlier_files_that_something_else_names() {
    let (shards, [ann, bob, cat, dan]) = (Shards::at(6), people());
    let [doomed, other] = [&ann, &bob].map(|it| shards.world().create(it, &[&cat]));
    let urls = [(); 6].map(|()| shards.upload(&ann));
    for url in &urls {
        shards.send_file(&ann, doomed.0, url);
    }
    shards.set_picture(&bob, other, &urls[0]);
    let profile = frame::ProfileSet {
        custom: Some(urls[1].clone()),
        ..Default::default()
    };
    shards.change_account(&cat, AccountChange::Profile(profile));
    let datum = frame::AccountDataSet {
        key: "favourite".into(),
        value: urls[2].clone().into(),
        ..Default::default()
    };
    shards.change_account(&cat, AccountChange::Datum(datum));
    // Only the sender has a copy of this message.
    let id = shards.say(&cat, &dan, &urls[3]);
    shards.act(&dan, cat.user().0, id, Verb::Hide, "").unwrap();
    let others = (0..NAMED_FILES).map(|at| format!("{PATH}{:016x}{at:048x}", ann.user().0));
    let long = shards.say(&bob, &dan, &(others.collect::<String>() + &urls[4]));
    shards.finalize_at(7);
    shards.delete_group(doomed, &[&ann, &cat]);
    shards.world().settle();
    // The file's own shard is ahead of the others.
    shards.scan(&[shards.home(ann.user().key())]);
    shards.scan(&shards.shards());
    let kept = urls.each_ref().map(|it| shards.has(it));
    assert_eq!(kept, [true, true, true, true, true, false]);
    shards.set_picture(&bob, other, "");
    shards.delete(&bob, dan.user().0, long);
    assert_eq!([0, 4].map(|at| shards.has(&urls[at])), [false, true]);
}

#[test]
fn the_scan_ends_no_file_that_level_six_keeps() {
    let (shards, [ann, bob, ..]) = (Shards::at(6), people());
    let group = shards.world().create(&ann, &[&bob]);
    let [sticker, linked, declared] = [0, 0, group.0].map(|it| shards.upload_for(&ann, it));
    let by_bob = [&sticker, &declared].map(|it| shards.send_file(&bob, group.0, it));
    let by_ann = [
        shards.send_file(&ann, group.0, &sticker),
        shards.post(&ann, group, &linked),
    ];
    shards.upgrade();
    for id in by_bob.into_iter().chain(by_ann) {
        shards.delete(&ann, group.0, id);
    }
    assert_eq!(shards.files().len(), 3);
}

#[test]
fn a_message_that_changes_while_the_scan_reports_it_keeps_no_file() {
    let (shards, [ann, bob, cat, _]) = (Shards::at(6), people());
    let url = shards.upload(&ann);
    let [deleted, edited] = [(); 2].map(|()| shards.send_file(&ann, bob.user().0, &url));
    let last = shards.send_file(&ann, cat.user().0, &url);
    shards.finalize_at(7);
    shards.commit(&ann, bob.user().0, deleted, Verb::Delete, "");
    shards.commit(&ann, bob.user().0, edited, Verb::Edit, "text");
    shards.scan(&shards.shards());
    shards.delete(&ann, cat.user().0, last);
    assert_eq!(shards.files(), [""; 0]);
}

#[test]
fn a_change_before_the_scan_ends_a_file_only_after_the_finalization() {
    let (shards, [ann, bob, ..]) = (Shards::at(6), people());
    let group = shards.world().create(&ann, &[&bob]);
    let urls = [(); 8].map(|()| shards.upload(&ann));
    let to = |at: usize| [bob.user().0, group.0][at % 2];
    let ids = Vec::from_iter((0..8).map(|at| shards.send_file(&ann, to(at), &urls[at])));
    for (at, id) in ids.into_iter().enumerate() {
        if at == 4 {
            shards.world().ts_ms += 1_000;
            shards.finalize_at(7);
        }
        let verb = [Verb::Delete, Verb::Edit][at / 2 % 2];
        shards.act(&ann, to(at), id, verb, "text").unwrap();
    }
    shards.scan(&shards.shards());
    let kept = urls.each_ref().map(|it| shards.has(it));
    assert_eq!(kept, [true, true, true, true, false, false, false, false]);
}

#[test]
fn the_scan_leaves_a_message_that_is_counted_already() {
    let (shards, [ann, bob, ..]) = (Shards::at(6), people());
    shards.finalize_at(7);
    let url = shards.upload(&ann);
    shards.send_file(&ann, bob.user().0, &url);
    shards.scan(&shards.shards());
    shards.expire(ann.user().key());
    shards.expire(bob.user().key());
    assert!(!shards.has(&url));
}

#[test]
fn an_earlier_file_ends_when_every_shard_has_expired_its_message() {
    let (shards, [ann, bob, ..]) = (with_retention(), people());
    let url = shards.upload(&ann);
    shards.send_file(&ann, bob.user().0, &url);
    shards.upgrade();
    shards.world().ts_ms += 1_000;
    for shard in shards.shards() {
        shards.scan(&shards.shards());
        assert!(shards.has(&url), "shard {shard} has not expired");
        shards.expire_through(shard, shards.flush(shard));
    }
    shards.scan(&shards.shards());
    assert!(!shards.has(&url));
}

#[test]
fn an_edit_and_an_import_keep_a_file_from_when_they_were_stored() {
    let (shards, [ann, bob, ..]) = (with_retention(), people());
    let [edited, imported] = [(); 2].map(|()| shards.upload(&ann));
    for url in [&edited, &imported] {
        shards.send_file(&ann, bob.user().0, url);
    }
    let id = shards.say(&ann, &bob, "text");
    shards.world().ts_ms += 1_000;
    let flushed = Vec::from_iter(shards.shards().into_iter().map(|it| (it, shards.flush(it))));
    shards.world().ts_ms += 1_000;
    let edit = shards.act(&ann, bob.user().0, id, Verb::Edit, &edited);
    edit.unwrap();
    let import = ImportMessage {
        app: ann.app.into(),
        sender_name: ann.name.clone(),
        to: bob.user().0,
        to_name: bob.name.clone(),
        msg_id: MsgId::imported(1_600_000_000_000, 0).0,
        ..Default::default()
    };
    let home = shards.home(bob.user().key());
    code(&shards.world().apply(home, import, &message(&imported))).unwrap();
    shards.world().settle();
    shards.upgrade();
    for (shard, through) in flushed {
        shards.expire_through(shard, through);
    }
    shards.scan(&shards.shards());
    shards.scan(&shards.shards());
    assert_eq!([&edited, &imported].map(|it| shards.has(it)), [true; 2]);
}
