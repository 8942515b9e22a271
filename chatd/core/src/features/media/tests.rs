//! Tests of quotas, expiry and repeated commands, on one shard in memory.

use bytes::Bytes;
use chat_proto::{body, error::Code, frame, ids::ShardId, media::PATH};
use prost::Message as _;

use super::read::query;
use crate::base::rules::Rules;
use crate::rpc::service::Reply;
use crate::rpc::service::media::{MAX_UPLOADS, MediaQuery, MediaRows};
use crate::runtime::fixtures::world::{World, member, one_per_shard, person};
use crate::schema::command::media::{
    ENDED_MS, MediaChange, MediaReservation, MediaState, MediaStep, find_address,
};
use crate::schema::rows::family::MEDIA_REMOVAL;
use crate::shard::effects::Answer;

const QUOTA_BYTES: u64 = 1_000;

fn apply(world: &mut World, id: u64, secret: u8, step: MediaStep) -> Result<MediaRows, Code> {
    let change = MediaChange {
        user: person("ann").user().0,
        id,
        secret: vec![secret; 16].into(),
        step: Some(step),
    };
    match world.apply(ShardId(1), change, &Bytes::new()).answer {
        Some(Answer::Service(Reply::Media(rows))) => Ok(rows),
        Some(Answer::Refused(refusal)) => Err(refusal.code),
        other => panic!("{other:?}"),
    }
}

fn create(size_bytes: u64) -> MediaStep {
    MediaStep::Create(MediaReservation {
        size_bytes,
        quota_bytes: QUOTA_BYTES,
        timeout_ms: 60_000,
        ..MediaReservation::default()
    })
}

fn read(world: &World, asked: MediaQuery, now_ms: u64) -> MediaRows {
    query(world.store_of(person("ann").user()), asked, now_ms).unwrap()
}

#[test]
fn a_file_is_charged_once_until_its_bytes_are_removed() {
    let mut world = World::new(1);
    let first = apply(&mut world, 1, 7, create(600)).unwrap();
    assert_eq!(apply(&mut world, 1, 8, create(600)), Ok(first));
    for size_bytes in [401, u64::MAX] {
        assert_eq!(
            apply(&mut world, 2, 7, create(size_bytes)),
            Err(Code::QuotaExceeded)
        );
    }
    for step in [
        MediaStep::Finish(()),
        MediaStep::Forget(()),
        MediaStep::Delete(()),
    ] {
        assert_eq!(apply(&mut world, 1, 7, step).unwrap().usage.bytes, 600);
    }
    let of_another_file = apply(&mut world, 1, 8, MediaStep::Forget(())).unwrap();
    assert_eq!(of_another_file.usage.bytes, 600);
    for _ in 0..2 {
        assert_eq!(
            apply(&mut world, 1, 7, MediaStep::Forget(())),
            Ok(MediaRows::default())
        );
    }
    assert_eq!(read(&world, MediaQuery::Due, u64::MAX).files, []);
    assert!(apply(&mut world, 2, 7, create(QUOTA_BYTES)).is_ok());
}

#[test]
fn the_pages_of_owners_name_each_user_with_files_once() {
    let mut world = World::new(1);
    let users = Vec::from_iter(1..=70_u64);
    for (user, id) in users.iter().flat_map(|it| [(*it, 1), (*it, 2)]) {
        let change = MediaChange {
            user,
            id,
            secret: vec![7; 16].into(),
            step: Some(create(1)),
        };
        world.apply(ShardId(1), change, &Bytes::new());
    }
    let (mut found, mut next) = (Vec::new(), Some(0));
    while let Some(after) = next {
        let page = read(&world, MediaQuery::Owners { after }, 0);
        found.extend(page.files.iter().map(|it| it.user));
        next = page.last_inbox;
    }
    found.sort_unstable();
    assert_eq!(found, users);
}

#[test]
fn the_first_of_finish_and_expiry_wins() {
    let mut world = World::new(1);
    let due_ms = apply(&mut world, 1, 7, create(1)).unwrap().files[0].due_ms;
    apply(&mut world, 2, 7, create(1)).unwrap();
    assert_eq!(read(&world, MediaQuery::Due, due_ms - 1).files, []);
    assert_eq!(read(&world, MediaQuery::Due, due_ms).files[0].id, 1);
    let mut state = |id, step| apply(&mut world, id, 7, step).unwrap().files[0].state();
    assert_eq!(state(1, MediaStep::Finish(())), MediaState::Stored);
    assert_eq!(state(1, MediaStep::Expire(())), MediaState::Stored);
    assert_eq!(state(2, MediaStep::Expire(())), MediaState::Deleting);
    assert_eq!(state(2, MediaStep::Finish(())), MediaState::Deleting);
    let due = read(&world, MediaQuery::Due, u64::MAX).files;
    assert_eq!(due.iter().map(|file| file.id).collect::<Vec<_>>(), [2]);
}

#[test]
fn unfinished_uploads_are_limited_and_pages_list_each_file_once() {
    let mut world = World::new(1);
    let ids: Vec<u64> = (1..u64::from(MAX_UPLOADS)).chain([u64::MAX]).collect();
    for id in &ids {
        apply(&mut world, *id, 7, create(0)).unwrap();
    }
    assert_eq!(
        apply(&mut world, 999, 7, create(0)),
        Err(Code::LimitExceeded)
    );
    let (user, mut listed) = (person("ann").user().0, Vec::new());
    loop {
        let after = listed.last().copied().unwrap_or(0);
        let page = read(&world, MediaQuery::List { user, after }, 0).files;
        if page.is_empty() {
            break;
        }
        listed.extend(page.iter().map(|file| file.id));
    }
    assert_eq!(listed, ids);
}

#[test]
fn an_address_is_found_in_each_spelling_that_a_browser_follows() {
    let [address, other] = [7, 8].map(|id| format!("{:016x}{id:016x}{:032x}", 1, 9));
    let (start, end) = address.split_at(20);
    for url in [
        format!(" https://chat.example/v1/media/{address} "),
        format!("/v1/media\\{address}"),
        format!("/v1/media/{start}\t{end}\r\n"),
        format!("/v1/media/{other}/../{address}?file={other}#{other}"),
    ] {
        let found = find_address(&url).map(|it| it.to_string());
        assert_eq!(found.as_ref(), Some(&address), "{url}");
    }
}

#[test]
fn after_a_doubling_a_removal_is_due_only_in_the_shard_of_its_file() {
    let (mut world, users) = (World::new(1), one_per_shard::<2>().map(|it| it.user()));
    for user in users {
        let change = MediaChange {
            user: user.0,
            id: 1,
            secret: vec![7; 16].into(),
            step: Some(create(1)),
        };
        world.apply(ShardId(1), change, &Bytes::new());
    }
    world.double();
    for user in users {
        let store = world.store_of(user);
        let due = query(store, MediaQuery::Due, u64::MAX).unwrap().files;
        let removals = store.rows().filter(|(key, _)| key.family == MEDIA_REMOVAL);
        assert_eq!((due[0].user, removals.count()), (user.0, 1));
    }
}

/// Stores a file of ann that is declared for a conversation, and returns its URL.
fn store(world: &mut World, id: u64, conversation: u64) -> String {
    let reservation = MediaReservation {
        conversation,
        ..MediaReservation::default()
    };
    apply(world, id, 7, MediaStep::Create(reservation)).unwrap();
    let rows = apply(world, id, 7, MediaStep::Finish(())).unwrap();
    format!("{PATH}{}", rows.files[0].address())
}

fn send(world: &mut World, from: &str, url: &str) {
    let media = frame::MediaReference {
        url: url.into(),
        ..Default::default()
    };
    let message = frame::Message {
        content: Some(frame::content::Kind::Media(media).into()),
        ..Default::default()
    };
    let body = body::seal(body::SCHEME_MESSAGE, [1; 16], &message.encode_to_vec());
    let id = world.id();
    let mut send = world.send_command(&person(from), person("cat").user().0, id);
    send.to_name = Some("cat".into());
    world.apply(ShardId(1), send, &body);
    world.settle();
}

fn used_until(world: &World, ms: u64) -> Vec<u64> {
    let files = read(world, MediaQuery::UsedUntil(ms), world.ts_ms).files;
    files.iter().map(|it| it.id).collect()
}

#[test]
fn at_level_six_each_message_renews_a_file_but_only_its_user_begins_its_expiry() {
    let mut world = World::new(1);
    world.rules = Rules::Six;
    let [own, sticker] = [1, 2].map(|id| store(&mut world, id, 0));
    send(&mut world, "bob", &sticker);
    send(&mut world, "ann", &sticker);
    for from in ["ann", "ann", "bob"] {
        let earlier_ms = world.ts_ms;
        world.ts_ms += 10_000;
        send(&mut world, from, &own);
        assert_eq!(used_until(&world, world.ts_ms - 1), [0; 0]);
        assert_eq!(used_until(&world, world.ts_ms), [1]);
        let rows = apply(&mut world, 1, 7, MediaStep::WithdrawUnused(earlier_ms)).unwrap();
        assert!(!rows.files[0].is_deleted());
    }
    let step = MediaStep::WithdrawUnused(world.ts_ms);
    assert!(apply(&mut world, 1, 7, step).unwrap().files[0].is_deleted());
}

#[test]
fn a_file_from_before_level_six_never_expires() {
    let mut world = World::new(1);
    world.rules = Rules::Five;
    let url = store(&mut world, 1, person("cat").user().0);
    world.rules = Rules::NEWEST;
    send(&mut world, "ann", &url);
    assert_eq!(used_until(&world, u64::MAX), [0; 0]);
}

fn delete_group(world: &mut World, group: chat_proto::ids::GroupId) {
    let (ann, id) = (person("ann"), world.id());
    let mut deletion = world.op_command(&ann, group, id, frame::group_change::Kind::Removed);
    (deletion.by_server, deletion.deletes) = (true, true);
    deletion.members = vec![member(&ann, frame::Role::Unspecified)];
    world.commit_op(&deletion);
    world.settle();
}

#[test]
fn a_deleted_group_releases_an_upload_that_a_fast_clock_has_dated() {
    let mut world = World::new(1);
    let group = world.create(&person("ann"), &[]);
    world.ts_ms += 2_000;
    store(&mut world, 1, group.0);
    world.ts_ms -= 2_000;
    delete_group(&mut world, group);
    store(&mut world, 2, group.0);
    assert_eq!(used_until(&world, ENDED_MS), [1]);
}

#[test]
fn any_removal_releases_further_files_of_a_deleted_group_but_none_of_its_successor() {
    let mut world = World::new(1);
    let group = world.create(&person("ann"), &[]);
    for id in 100..170 {
        store(&mut world, id, group.0);
    }
    delete_group(&mut world, group);
    world.ts_ms += 10_000;
    for id in 1..=64 {
        store(&mut world, id, group.0);
    }
    let mut removed = Vec::new();
    while let Some(id) = used_until(&world, ENDED_MS).first() {
        apply(&mut world, *id, 7, MediaStep::Delete(())).unwrap();
        removed.push(*id);
    }
    assert_eq!(removed, Vec::from_iter(100..170));
}
