//! Tests that a file lives exactly as long as something names it.

mod earlier;
mod moved;

use chat_proto::{limits::NAMED_FILES, media::PATH};
use proptest::prelude::*;

use super::*;
use crate::features::media::read::{needs_sweep, stored_files};
use crate::runtime::file_sweep::{self, Service};
use crate::runtime::fixtures::world::{message, one_per_shard};
use crate::schema::command::groups::GroupData;
use crate::schema::command::media::{MediaChange, MediaReservation, MediaStep};
use crate::schema::settings::RETENTION_PAUSED;

impl Service for Shards {
    async fn call_shard(&self, shard: ShardId, call: Call) -> Result<Reply, Refusal> {
        let (shard, mut world) = (shard.max(ShardId(1)), self.world());
        Ok(match call {
            Call::Read(query) | Call::Peek(query) => {
                crate::runtime::dispatch::reads::query(&world.stores[&shard], query, 0).unwrap()
            }
            Call::SweepFiles(sweep) => match world.apply(shard, sweep, &Bytes::new()).answer {
                Some(Answer::Service(reply)) => reply,
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        })
    }
}

impl Shards {
    /// Stores a file that is declared for a conversation unless that is 0, and returns its URL.
    fn upload_for(&self, who: &Person, conversation: u64) -> String {
        let secret = Bytes::copy_from_slice(&self.world().id().0);
        let reservation = MediaReservation {
            conversation,
            ..MediaReservation::default()
        };
        let mut url = String::new();
        for step in [MediaStep::Create(reservation), MediaStep::Finish(())] {
            let change = MediaChange {
                user: who.user().0,
                id: keys::word(&secret, 8),
                secret: secret.clone(),
                step: Some(step),
            };
            let home = self.home(who.user().key());
            let answer = self.world().apply(home, change, &Bytes::new()).answer;
            let Some(Answer::Service(Reply::Media(rows))) = answer else {
                panic!("{answer:?}");
            };
            url = format!("{PATH}{}", rows.files[0].address());
        }
        url
    }

    fn upload(&self, who: &Person) -> String {
        self.upload_for(who, 0)
    }

    fn say(&self, from: &Person, to: &Person, text: &str) -> i64 {
        let id = self.world().send(from, to, text).msg_id;
        self.world().settle();
        id
    }

    /// Sweeps until no shard has work, and returns the URLs of the files that are left.
    fn files(&self) -> Vec<String> {
        self.world().settle();
        while self
            .world()
            .stores
            .values()
            .any(|it| needs_sweep(it, 0).unwrap())
        {
            run(file_sweep::sweep(self, &self.shards(), true));
            self.world().settle();
        }
        let world = self.world();
        let files = world
            .stores
            .values()
            .flat_map(|it| stored_files(it).unwrap());
        files
            .map(|(address, _)| format!("{PATH}{address}"))
            .collect()
    }

    fn has(&self, url: &str) -> bool {
        self.files().iter().any(|it| it == url)
    }

    /// Returns the log index up to which the shard has flushed.
    fn flush(&self, shard: ShardId) -> u64 {
        let through = self.world().stores[&shard].applied();
        self.world().apply(shard, Flush {}, &Bytes::new());
        through
    }

    fn expire_through(&self, shard: ShardId, through: u64) {
        let expire = Expire {
            number: 1,
            through,
            ids_before_ms: 0,
        };
        self.world().apply(shard, expire, &Bytes::new());
    }

    fn delete_group(&self, group: GroupId, members: &[&Person]) {
        let id = self.world().id();
        let mut op = (self.world()).op_command(&person("@server"), group, id, Kind::Removed);
        op.members = members
            .iter()
            .map(|it| member(it, frame::Role::Unspecified))
            .collect();
        (op.deletes, op.by_server) = (true, true);
        assert_eq!(code(&self.world().commit_op(&op)), Ok(()));
    }

    fn set_picture(&self, who: &Person, group: GroupId, url: &str) {
        let id = self.world().id();
        let mut op = self.world().op_command(who, group, id, Kind::Unspecified);
        op.data = Some(GroupData {
            avatar_url: Some(url.into()),
            ..GroupData::default()
        });
        assert_eq!(code(&self.world().commit_op(&op)), Ok(()));
    }

    fn change_account(&self, who: &Person, change: AccountChange) {
        let account = Account {
            app: who.app.into(),
            user: who.user().0,
            name: who.name.clone(),
            change: Some(change),
        };
        let home = self.home(who.user().key());
        assert_eq!(
            code(&self.world().apply(home, account, &Bytes::new())),
            Ok(())
        );
    }

    /// Sends a body that only declares a file, or none if `url` is empty.
    fn send_declared(&self, who: &Person, group: GroupId, url: &str, replaces: i64) -> i64 {
        let files = vec![url.into()];
        let message = frame::Message {
            declaration: Some(Box::new(frame::Declaration { files, replaces })),
            ..frame::Message::default()
        };
        let id = self.world().id();
        let send = self.world().send_command(who, group.0, id);
        let body = body::seal_short(body::SCHEME_MESSAGE, &message.encode_to_vec());
        let home = self.home(group.key());
        let id = sent(self.world().apply(home, send, &body)).msg_id;
        self.world().settle();
        id
    }
}

/// The body of a message that has a file.
fn with_file(url: &str) -> Bytes {
    let media = frame::MediaReference {
        url: url.into(),
        ..Default::default()
    };
    let message = frame::Message {
        content: Some(frame::content::Kind::Media(media).into()),
        ..Default::default()
    };
    body::seal_short(body::SCHEME_MESSAGE, &message.encode_to_vec())
}

fn apart() -> (Shards, [Person; 4]) {
    let shards = Shards::at(7);
    let mut people = (0..).map(|at| person(&format!("user{at}")));
    let mut in_shard = |shard| people.find(|it| shards.home(it.user().key()) == ShardId(shard));
    let people = [1, 2, 3, 4].map(|shard| in_shard(shard).unwrap());
    (shards, people)
}

#[test]
fn a_file_ends_with_the_last_message_that_names_it_whoever_deletes_that() {
    let (shards, [ann, bob, cat, _]) = apart();
    let (url, unsent) = (shards.upload(&ann), shards.upload(&ann));
    let group = shards.world().create(&cat, &[&ann, &bob]);
    let direct = shards.say(&ann, &bob, &url);
    let forwarded = shards.post(&bob, group, &format!("look at {url}!"));
    shards
        .act(&ann, bob.user().0, direct, Verb::Delete, "")
        .unwrap();
    assert!(shards.has(&url));
    shards
        .act(&cat, group.0, forwarded, Verb::Delete, "")
        .unwrap();
    assert_eq!(shards.files(), [unsent]);
    let world = shards.world();
    let rows = world.stores.values().flat_map(MemoryStore::rows);
    let lists = [family::FILE_REFERENCE, family::FILE_REFERRER];
    assert_eq!(
        rows.filter(|(key, _)| lists.contains(&key.family)).count(),
        0
    );
}

#[test]
fn an_edit_replaces_the_files_of_its_message() {
    let (shards, [ann, bob, ..]) = apart();
    let group = shards.world().create(&ann, &[&bob]);
    for to in [bob.user().0, group.0] {
        let [first, kept, last] = [(); 3].map(|()| shards.upload(&ann));
        let id = match ConversationId(to).group() {
            Some(group) => shards.post(&ann, group, "text"),
            None => shards.say(&ann, &bob, "text"),
        };
        for text in [format!("{first} {kept}"), format!("{kept} {last}")] {
            shards.act(&ann, to, id, Verb::Edit, &text).unwrap();
        }
        assert_eq!(
            [&first, &kept, &last].map(|it| shards.has(it)),
            [false, true, true]
        );
        shards.act(&ann, to, id, Verb::Edit, "text").unwrap();
        assert_eq!(shards.files(), [""; 0]);
    }
}

#[test]
fn the_file_of_a_direct_message_ends_once_both_users_have_lost_it() {
    let (_, [ann, bob, ..]) = apart();
    let lose = |shards: &Shards, way, who: &Person, peer: &Person, id| match way {
        "hide" => shards.act(who, peer.user().0, id, Verb::Hide, "").unwrap(),
        "expire" => shards.expire(who.user().key()),
        _ => shards.erase(who, false),
    };
    for ways in [
        ["hide"; 2],
        ["expire"; 2],
        ["hide", "expire"],
        ["hide", "erase"],
        ["erase", "hide"],
    ] {
        for [first, second] in [[&ann, &bob], [&bob, &ann]] {
            let shards = Shards::at(7);
            let url = shards.upload(&ann);
            let id = shards.say(&ann, &bob, &url);
            // An erasure deletes the rows of its user's files by itself.
            let has_erased_ann = [first, second]
                .iter()
                .zip(ways)
                .any(|it| it.0.name == ann.name && it.1 == "erase");
            if has_erased_ann {
                continue;
            }
            lose(&shards, ways[0], first, second, id);
            assert!(shards.has(&url), "{ways:?} {}", first.name);
            lose(&shards, ways[1], second, first, id);
            assert!(!shards.has(&url), "{ways:?} {}", first.name);
        }
    }
}

#[test]
fn a_deletion_ends_the_file_of_a_message_that_has_expired_at_its_home() {
    let (shards, [ann, bob, ..]) = apart();
    let group = shards.group_apart(&ann, &[&bob]);
    let [direct, posted] = [(); 2].map(|()| shards.upload(&ann));
    let ids = [
        shards.say(&ann, &bob, &direct),
        shards.post(&ann, group, &posted),
    ];
    shards.expire(bob.user().key());
    shards.expire(group.key());
    // Only its author or a moderator deletes the copies of a group's message.
    shards.act(&bob, group.0, ids[1], Verb::Delete, "").unwrap();
    assert_eq!(shards.files().len(), 2);
    shards
        .act(&ann, bob.user().0, ids[0], Verb::Delete, "")
        .unwrap();
    shards.act(&ann, group.0, ids[1], Verb::Delete, "").unwrap();
    assert_eq!(shards.files(), [""; 0]);
}

#[test]
fn the_file_of_a_groups_message_ends_with_its_last_copy_also_after_doublings() {
    let people = one_per_shard::<4>();
    for last in &people {
        let shards = Shards(RefCell::new(World::new(1)));
        let url = shards.upload(&people[0]);
        let group = shards
            .world()
            .create(&people[0], &Vec::from_iter(&people[1..]));
        shards.post(&people[0], group, &url);
        shards.world().double();
        shards.world().double();
        for other in people.iter().filter(|it| it.name != last.name) {
            shards.expire(other.user().key());
        }
        assert!(shards.has(&url));
        shards.expire(last.user().key());
        assert!(!shards.has(&url));
    }
}

#[test]
fn a_deleted_group_takes_only_the_files_that_nothing_else_names() {
    let (shards, [ann, bob, cat, _]) = apart();
    let [doomed, other] = [&ann, &bob].map(|it| shards.world().create(it, &[&cat]));
    let urls = Vec::from_iter((0..150).map(|_| shards.upload(&ann)));
    for url in &urls[1..] {
        shards.post(&ann, doomed, url);
    }
    shards.set_picture(&ann, doomed, &urls[0]);
    shards.world().settle();
    shards.set_picture(&bob, other, &urls[1]);
    shards.say(&cat, &bob, &urls[2]);
    let favourite = |value: &str| {
        AccountChange::Datum(frame::AccountDataSet {
            key: "favourite".into(),
            value: value.to_owned().into(),
            ..Default::default()
        })
    };
    shards.change_account(&cat, favourite(&urls[3]));
    shards.delete_group(doomed, &[&ann, &cat]);
    assert!(urls[1..4].iter().all(|it| shards.has(it)));
    assert_eq!(shards.files().len(), 3);
    shards.set_picture(&bob, other, "");
    shards.change_account(&cat, favourite(""));
    assert_eq!(shards.files(), urls[2..3]);
}

#[test]
fn a_replaced_picture_ends_and_a_sticker_stays() {
    let (shards, [ann, bob, ..]) = apart();
    let [old, new, sticker] = [(); 3].map(|()| shards.upload(&ann));
    for url in [&old, &new] {
        let set = frame::ProfileSet {
            avatar_url: Some(format!("https://chat.example{url}")),
            ..Default::default()
        };
        shards.change_account(&ann, AccountChange::Profile(set));
    }
    for (from, to) in [(&bob, &ann), (&ann, &bob)] {
        let id = shards.say(from, to, &sticker);
        shards.act(from, to.user().0, id, Verb::Delete, "").unwrap();
    }
    assert_eq!(
        [&old, &new, &sticker].map(|it| shards.has(it)),
        [false, true, true]
    );
}

#[test]
fn an_erasure_ends_the_references_of_the_messages_that_it_removes() {
    for with_messages in [false, true] {
        let (shards, [ann, bob, cat, _]) = apart();
        let group = shards.world().create(&cat, &[&bob]);
        let [direct, posted] = [(); 2].map(|()| shards.upload(&ann));
        let own = shards.say(&ann, &cat, &format!("{direct} {posted}"));
        shards.say(&bob, &cat, &direct);
        shards.post(&bob, group, &posted);
        shards
            .act(&ann, cat.user().0, own, Verb::Delete, "")
            .unwrap();
        shards.erase(&bob, with_messages);
        assert_eq!(shards.files().len(), if with_messages { 0 } else { 2 });
    }
}

#[test]
fn an_encrypted_message_keeps_the_files_that_its_author_declares() {
    let (shards, [ann, bob, ..]) = apart();
    let group = shards.world().create(&ann, &[&bob]);
    let [first, second, added] = [(); 3].map(|()| shards.upload_for(&ann, group.0));
    let [id, text] = [&first[..], ""].map(|url| shards.send_declared(&ann, group, url, 0));
    shards.send_declared(&bob, group, "", id);
    assert!(shards.has(&first));
    shards.send_declared(&ann, group, &second, id);
    shards.send_declared(&ann, group, &added, text);
    assert_eq!(
        [&first, &second, &added].map(|it| shards.has(it)),
        [false, true, true]
    );
    shards.act(&ann, group.0, id, Verb::Delete, "").unwrap();
    assert_eq!(shards.files(), [added]);
    for key in [group.key(), ann.user().key(), bob.user().key()] {
        shards.expire(key);
    }
    assert_eq!(shards.files(), [""; 0]);
}

#[test]
fn a_file_stays_for_a_reference_that_is_on_its_way() {
    let (shards, [ann, bob, cat, _]) = apart();
    let (url, home) = (shards.upload(&ann), shards.home(ann.user().key()));
    let id = shards.say(&ann, &bob, &url);
    shards.world().send(&ann, &cat, &url);
    shards.operate(&ann, &bob, id, None);
    let source = shards.home(bob.user().key());
    let removal = shards.world().waiting(source, home);
    for item in removal {
        shards.world().deliver(home, &item);
    }
    assert!(needs_sweep(&shards.world().stores[&home], 0).unwrap());
    run(file_sweep::sweep(&shards, &[home], true));
    assert!(shards.has(&url));
}

#[test]
fn a_file_of_level_six_stays_for_its_earlier_messages_and_for_new_ones() {
    let (shards, [ann, bob, cat, _]) = (Shards::at(6), apart().1);
    let group = shards.world().create(&ann, &[&bob]);
    let [linked, declared] = [0, group.0].map(|it| shards.upload_for(&ann, it));
    shards.say(&ann, &bob, &linked);
    shards.finalize_at(7);
    let id = shards.say(&ann, &cat, &format!("{linked} {declared}"));
    shards.delete_group(group, &[&ann, &bob]);
    assert_eq!(shards.files().len(), 2);
    shards
        .act(&ann, cat.user().0, id, Verb::Delete, "")
        .unwrap();
    assert_eq!(shards.files(), [linked]);
}

#[test]
fn a_file_follows_messages_between_shards_of_different_levels() {
    for (at_home, at_copy) in [(Rules::Six, Rules::Seven), (Rules::Seven, Rules::Six)] {
        let (shards, [ann, bob, cat, _]) = apart();
        let url = shards.upload(&ann);
        shards.world().rules = at_home;
        shards.world().send(&ann, &bob, "opens the conversation");
        let id = shards.world().id();
        let home = shards.home(bob.user().key());
        let send = shards.world().send_command(&ann, bob.user().0, id);
        sent(shards.world().apply(home, send, &with_file(&url)));
        shards.world().rules = at_copy;
        shards.world().settle();
        shards.world().rules = Rules::Seven;
        let id = shards.say(&ann, &cat, &url);
        shards
            .act(&ann, cat.user().0, id, Verb::Delete, "")
            .unwrap();
        assert!(shards.has(&url), "{at_home:?}");
        shards.expire(ann.user().key());
        shards.expire(bob.user().key());
        assert_eq!(shards.has(&url), at_home == Rules::Six);
    }
}

#[test]
fn a_declared_upload_stays_until_every_shard_has_expired_its_time() {
    let (plain, [ann, bob, ..]) = apart();
    let shards = Shards(RefCell::new(World::with(Settings {
        retention_age_ms: 60_000,
        ..plain.world().settings.clone()
    })));
    let group = shards.world().create(&ann, &[&bob]);
    let url = shards.upload_for(&ann, group.0);
    // The declaration stands for a message of an older client, which a message elsewhere does not replace.
    let id = shards.say(&ann, &bob, &url);
    shards
        .act(&ann, bob.user().0, id, Verb::Delete, "")
        .unwrap();
    shards.world().ts_ms += 1_000;
    for shard in shards.shards() {
        run(file_sweep::sweep(&shards, &shards.shards(), true));
        assert!(shards.has(&url), "shard {shard} has not expired");
        shards.expire_through(shard, shards.flush(shard));
    }
    run(file_sweep::sweep(&shards, &shards.shards(), true));
    assert!(!shards.has(&url));
}

#[test]
fn the_expiry_of_a_message_leaves_a_file_that_a_later_edit_names_again() {
    let (shards, [ann, ..]) = apart();
    let (url, home) = (shards.upload(&ann), shards.home(ann.user().key()));
    let id = shards.say(&ann, &ann, &url);
    let through = shards.world().stores[&home].applied();
    for text in ["nothing", &url] {
        shards
            .act(&ann, ann.user().0, id, Verb::Edit, text)
            .unwrap();
    }
    let expire = Expire {
        number: 1,
        through,
        ids_before_ms: 0,
    };
    shards.world().apply(home, expire, &Bytes::new());
    assert!(shards.has(&url));
}

#[test]
fn a_new_account_keeps_the_files_that_it_names_before_the_sweep() {
    let (shards, [ann, bob, cat, _]) = apart();
    let url = shards.upload(&ann);
    let old = shards.say(&ann, &bob, &url);
    shards.erase(&bob, false);
    shards.sign_in(&bob);
    let new = shards.say(&ann, &bob, &url);
    shards.say(&ann, &cat, "later");
    for id in [old, new] {
        shards.act(&ann, bob.user().0, id, Verb::Hide, "").unwrap();
    }
    assert!(shards.has(&url));
}

#[test]
fn only_its_uploader_brings_an_unused_file_back_while_retention_is_paused() {
    let (plain, [ann, bob, ..]) = apart();
    let shards = Shards(RefCell::new(World::with(Settings {
        retention_age_ms: RETENTION_PAUSED,
        ..plain.world().settings.clone()
    })));
    let url = shards.upload(&ann);
    let id = shards.say(&ann, &bob, &url);
    shards
        .act(&ann, bob.user().0, id, Verb::Delete, "")
        .unwrap();
    run(file_sweep::sweep(&shards, &shards.shards(), true));
    shards.world().ts_ms += 120_000;
    shards.say(&bob, &ann, &url);
    let id = shards.say(&ann, &bob, &url);
    assert!(shards.has(&url));
    // Only the uploader's message has brought it back.
    shards
        .act(&ann, bob.user().0, id, Verb::Delete, "")
        .unwrap();
    assert!(needs_sweep(shards.world().store_of(ann.user()), 0).unwrap());
}

#[test]
fn another_app_neither_keeps_a_file_nor_makes_it_a_sticker() {
    let (shards, [ann, bob, ..]) = apart();
    let [sam, sue] = ["sam", "sue"].map(|name| Person {
        app: "shop",
        ..person(name)
    });
    shards.sign_in(&ann);
    let url = shards.upload(&ann);
    let group = shards.world().create(&sam, &[&sue]);
    shards.say(&sam, &sue, &url);
    shards.post(&sam, group, &url);
    let id = shards.say(&ann, &bob, &url);
    shards
        .act(&ann, bob.user().0, id, Verb::Delete, "")
        .unwrap();
    assert_eq!(shards.files(), [""; 0]);
}

#[test]
fn a_message_names_a_limited_number_of_files() {
    let (shards, [ann, bob, ..]) = apart();
    for (count, expected) in [
        (NAMED_FILES, Ok(())),
        (NAMED_FILES + 1, Err(Code::LimitExceeded)),
    ] {
        let text = Vec::from_iter((0..count).map(|at| format!("{PATH}{at:064x}"))).join(" ");
        let id = shards.world().id();
        let mut send = shards.world().send_command(&ann, bob.user().0, id);
        send.to_name = Some(bob.name.clone());
        let home = shards.home(bob.user().key());
        assert_eq!(
            code(&shards.world().apply(home, send, &message(&text))),
            expected
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// The inboxes are the reference: what one of them shows must exist, and nothing stays once all has expired.
    #[test]
    fn no_readable_message_loses_its_file(steps in prop::collection::vec((0..12, 0..4_usize, 0..64_usize), 40)) {
        let (shards, people) = (Shards(RefCell::new(World::new(1))), one_per_shard::<4>());
        let group = shards.world().create(&people[0], &Vec::from_iter(&people[1..]));
        let (mut urls, mut sent) = (Vec::<String>::new(), Vec::<(usize, u64, i64)>::new());
        for (kind, who, pick) in steps {
            let (actor, peer) = (&people[who], &people[pick % 4]);
            urls.retain(|it| shards.has(it));
            let url = urls.get(pick % 3).cloned().unwrap_or_else(|| shards.upload(actor));
            match (kind, sent.get(pick % sent.len().max(1)).copied()) {
                (0..=2, _) | (_, None) => sent.push((who, peer.user().0, shards.say(actor, peer, &url))),
                (3 | 4, _) => sent.push((who, group.0, shards.post(actor, group, &url))),
                (5, Some((by, to, id))) => drop(shards.act(&people[by], to, id, Verb::Delete, "")),
                (6, Some((by, to, id))) => drop(shards.act(&people[by], to, id, Verb::Hide, "")),
                (7, Some((by, _, id))) => drop(shards.act(actor, people[by].user().0, id, Verb::Hide, "")),
                (8, Some((by, to, id))) => drop(shards.act(&people[by], to, id, Verb::Edit, &url)),
                (9, _) if shards.shards().len() < 4 => shards.world().double(),
                _ => shards.expire(actor.user().key()),
            }
            // Only a file that its user has sent first can end.
            if kind < 5 && !urls.contains(&url) {
                urls.push(url);
            }
            let stored = shards.files();
            for reader in &people {
                let conversations = people.iter().map(|it| it.user().0).chain([group.0]);
                for shown in conversations.flat_map(|it| shards.shown(reader, it)) {
                    let is_kept = !shown.contains(PATH) || stored.iter().any(|it| shown.contains(it));
                    prop_assert!(is_kept, "{} sees {shown}", reader.name);
                }
            }
        }
        while shards.shards().len() < 4 {
            shards.world().double();
        }
        for reader in &people {
            shards.expire(reader.user().key());
        }
        let stored = shards.files();
        prop_assert!(urls.iter().all(|it| !stored.contains(it)), "{stored:?}");
    }
}
