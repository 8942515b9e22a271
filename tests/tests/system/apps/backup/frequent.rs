//! Tests the requests of frequent backups, their thinning, and a bucket that locks its objects.

use anyhow::{Result, ensure};
use chat_tests::{
    bucket::Bucket,
    members::{Members, admin},
    node::Node,
    wait::until,
};
use serde_json::Value;

use super::{
    erase, last_success,
    manual::{Manual, with_settings},
    media::upload,
    with_api,
};
use crate::apps::backend::Api;

const CREATE: &str = "chatctl backup create --keep-last 1";

fn start(members: &Members, settings: &str) -> Result<(Bucket, Node, Api)> {
    let bucket = Bucket::default();
    let of_bucket = bucket.serve(&members.token_file())?;
    let options = with_settings(members.standalone(), settings).set(&["backup.media=true"]);
    let (node, api) = with_api(options.set(&of_bucket.each_ref().map(String::as_str)))?;
    Ok((bucket, node, api))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_requests_of_a_backup_follow_what_changed_until_damage_is_found() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (bucket, node, _) = start(&members, "")?;
    // These are more rows than one read returns.
    for number in 0..33 {
        upload(&manual, &node, "ann", &format!("{number}.txt"), &[number])?;
    }
    let checked_ms = || {
        let path = bucket.keys(".json").remove(0);
        let text = String::from_utf8(bucket.state().objects[&path].clone())?;
        let mut manifest: Value = serde_json::from_str(text.lines().nth(1).unwrap_or_default())?;
        anyhow::Ok(manifest["checked_ms"].take())
    };
    manual.run(&node, CREATE)?;
    let first_check = checked_ms()?;
    upload(&manual, &node, "bob", "new.txt", b"new")?;
    // Two backups of one second take two more reads to order.
    manual.run(&node, "sleep 1")?;
    let before = bucket.keys("/segments/").len();
    bucket.state().requests.clear();
    manual.run(&node, CREATE)?;
    let mut requests = std::mem::take(&mut bucket.state().requests);
    // A new leader looks at the erasures once, at a time of its own, and the lease has its own schedule.
    requests.retain(|it| {
        !["/erasure", " owners/", " renewals/"]
            .iter()
            .any(|text| it.contains(text))
    });
    let count = |text: &str| requests.iter().filter(|it| it.contains(text)).count();
    let new = bucket.keys("/segments/").len() - before;
    ensure!(
        ["/segments/", "/media/", "/lists/"].map(count) == [new, 1, 8],
        "{requests:#?}"
    );
    // Two of these are the status report's look at the new backup.
    ensure!(requests.len() - new <= 21, "{requests:#?}");
    ensure!(
        first_check.is_u64() && checked_ms()? == first_check,
        "the next full check is put off"
    );
    ensure!((bucket.keys("/media/").len(), bucket.keys("/backups/").len()) == (34, 1));

    let lost = bucket.keys("/media/").remove(0);
    bucket.state().objects.remove(&lost);
    manual.fails(&node, "chatctl backup verify", 5, "is missing")?;
    manual.run(&node, &format!("{CREATE}; chatctl backup verify"))?;
    ensure!((bucket.keys("/lists/").len(), bucket.keys("/backups/").len()) == (3, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn daily_backups_stay_when_a_request_has_its_own_policy() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (bucket, node, _) = start(&members, &manual.settings("Expire and delete backups"))?;
    manual.run(&node, CREATE)?;
    let (id, path) = (
        last_success(&node).await?.backup,
        bucket.keys("/backups/").remove(0),
    );
    let manifest = bucket.state().objects[&path].clone();
    for day in 1..=31 {
        for time in ["1000", "1005", "1100"] {
            let path = path.replace(&id[..13], &format!("202001{day:02}T{time}"));
            bucket.state().objects.insert(path, manifest.clone());
        }
    }
    manual.run(&node, &format!("{CREATE} --max-age 0"))?;
    let is_kept = |time: &str| !bucket.keys(&format!("/backups/202001{time}")).is_empty();
    ensure!(["31T1100", "31T1005", "05T1100"].into_iter().all(is_kept));
    ensure!(!["31T1000", "05T1005", "01T1100"].into_iter().any(is_kept));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_bucket_keeps_whole_backups_and_is_cleaned_after_the_lock() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (bucket, node, api) = start(&members, "")?;
    bucket.state().is_locked = true;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    for count in 1..=9 {
        erase(&api, &format!("user-{count}"));
        until("the erasure is stored", || {
            bucket.keys("/erasures/").len() == count
        });
    }
    manual.run(&node, CREATE)?;
    let first = last_success(&node).await?.backup;
    let full_check = || {
        for manifest in bucket.keys(".json") {
            let marker = manifest.replace(".json", ".recheck");
            bucket.state().objects.insert(marker, Vec::new());
        }
        manual.run(&node, CREATE)
    };
    // It writes the unchanged list of media files again.
    full_check()?;
    manual.fails(
        &node,
        &format!("chatctl backup delete {first}"),
        1,
        "is locked",
    )?;
    manual.run(&node, &format!("chatctl backup verify {first}"))?;
    ensure!(admin(&node).backups().await?.backups.len() == 2);
    ensure!(bucket.keys("/erasures/").len() == 10, "combined once");

    // No corrupt list can be overwritten, so one more object replaces them all.
    for list in bucket.keys("/erasures/") {
        bucket.state().objects.insert(list, b"corrupt".into());
    }
    full_check()?;
    manual.run(&node, "chatctl backup verify")?;
    ensure!(bucket.keys("/erasures/").len() == 11);

    bucket.state().is_locked = false;
    full_check()?;
    // A verification would store any erasure that the combined object lacks.
    manual.run(&node, "chatctl backup verify")?;
    ensure!(["/backups/", "/erasures/", "/lists/"].map(|it| bucket.keys(it).len()) == [1, 1, 3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_fails_while_it_needs_a_corrupt_object_that_is_locked() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (bucket, node, _) = start(&members, "")?;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    manual.run(&node, CREATE)?;
    let piece = bucket.keys("/media/").remove(0);
    bucket
        .state()
        .objects
        .entry(piece)
        .and_modify(|it| it[0] ^= 1);
    bucket.state().is_locked = true;
    manual.fails(&node, "chatctl backup verify", 5, "is corrupt")?;
    manual.fails(&node, CREATE, 1, "cannot be replaced")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_backup_expires_in_place_of_an_unreadable_one() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (bucket, node, _) = start(&members, "")?;
    manual.run(&node, CREATE)?;
    let (id, path) = (
        last_success(&node).await?.backup,
        bucket.keys("/backups/").remove(0),
    );
    let intact = bucket.state().objects[&path].clone();
    let days = ["20200101", "20200102", "20200103", "20200104"];
    for (day, manifest) in days.iter().zip([&intact[..], &intact, &intact, b"corrupt"]) {
        bucket
            .state()
            .objects
            .insert(path.replace(&id[..8], day), manifest.into());
    }
    manual.run(&node, "chatctl backup create --keep-last 4")?;
    ensure!(days.map(|day| bucket.keys(&format!("/backups/{day}")).len()) == [0, 1, 1, 1]);
    // Nor does it expire itself, although its place is beyond the limit.
    manual.run(&node, CREATE)?;
    ensure!(days.map(|day| bucket.keys(&format!("/backups/{day}")).len()) == [0, 0, 0, 1]);
    Ok(())
}
