//! Tests which records an export of Sendbird gives.

use super::{fs, json, plan, plan_files, plan_json, sample, sample_json, zip};

#[test]
fn an_export_gives_its_messages_and_counts_what_is_left_out() {
    let it = plan(&sample("sendbird"), Some(true)).unwrap();
    assert_eq!(
        it.lines(),
        [
            "crew ann Café at ten?",
            "crew bob Yes",
            "crew sendbird:system Closed on Monday",
            "crew ann ",
            "ann bob Lunch?"
        ]
    );
    let first = &it.messages[0];
    assert_eq!(
        first["reactions"],
        json!([{"emoji": "👍", "users": ["ann", "bob"]}])
    );
    assert_eq!(
        json!([
            first["mentions"],
            first["pinned_by"],
            it.messages[1]["thread"]
        ]),
        json!([["bob"], "ann", "99"])
    );
    assert_eq!(it.messages[3]["content"]["media"]["size_bytes"], 2048);
    assert_eq!(
        json!([it.bans[0]["user"], it.reads[0]["user"]]),
        json!(["cid", "bob"])
    );
    assert_eq!(
        it.counts["left_out"],
        json!({
            "banned, removed or only invited members": 1, "deleted messages": 1, "disappearing messages": 1,
            "notices": 1, "sets of custom fields": 1,
        })
    );
}

#[test]
fn only_a_channel_that_anybody_could_enter_is_open() {
    let groups = plan(&sample("sendbird"), Some(true)).unwrap().groups;
    let access = groups.iter().map(|it| {
        json!([
            it["id"],
            it["members"],
            it["channel"],
            it["permissions"]["open"],
            it["permissions"]["post"]
        ])
    });
    assert_eq!(
        json!(access.collect::<Vec<_>>()),
        json!([
            ["crew", ["ann", "bob", "cid"], false, false, "members"],
            ["stage", ["ann"], true, true, "members"],
            ["town", ["bob"], false, true, "backend"],
            ["vault", ["bob"], false, false, "members"],
        ])
    );
}

#[test]
fn without_earlier_history_a_group_begins_when_every_member_has_written() {
    let failure = plan(&sample("sendbird"), None).unwrap_err();
    assert!(
        failure.message().contains("channels.json:3: in 1 channels"),
        "{failure}"
    );
    let it = plan(&sample("sendbird"), Some(false)).unwrap();
    assert_eq!(
        it.lines(),
        [
            "crew sendbird:system Closed on Monday",
            "crew ann ",
            "ann bob Lunch?"
        ]
    );
    assert_eq!(
        it.counts["left_out"]["messages from before a member joined"],
        2
    );
}

#[test]
fn archives_in_a_folder_or_in_another_archive_are_one_export() {
    let file = |name: &'static str| (name, fs::read(sample("sendbird").join(name)).unwrap());
    let junk = ("__MACOSX/._crew.json", b"\0\x05\x16\x07\xff".into());
    let archives = [
        ("channels.zip", zip(&[file("channels.json")])),
        (
            "march.zip",
            zip(&[file("crew.json"), file("direct.json"), junk]),
        ),
        ("overlap.ZIP", zip(&[file("crew.json")])),
        ("users.zip", zip(&[file("users.json")])),
    ];
    let expected = plan(&sample("sendbird"), Some(true)).unwrap();
    assert_eq!(plan_files(&archives, Some(true)).unwrap(), expected);
    assert_eq!(
        plan_files(&[("all.zip", zip(&archives))], Some(true)).unwrap(),
        expected
    );
}

#[test]
fn a_member_whom_one_of_two_records_of_the_same_age_lacks_is_left_out() {
    let (list, mut crew) = (
        sample_json("sendbird/channels.json"),
        sample_json("sendbird/crew.json"),
    );
    crew["channel"]["members"].as_array_mut().unwrap().remove(1);
    // A record that lists fewer members than it counts says nothing about the others.
    for (count, members) in [
        (3, json!(["ann", "cid"])),
        (4, json!(["ann", "bob", "cid"])),
    ] {
        crew["channel"]["member_count"] = count.into();
        for files in [[&list, &crew], [&crew, &list]] {
            assert_eq!(
                plan_json(&files, Some(true)).unwrap().groups[0]["members"],
                members
            );
        }
    }
    crew["channel"]["member_count"] = 3.into();
    let it = plan_json(&[&list, &crew, &list], Some(true)).unwrap();
    assert_eq!(it.groups[0]["members"], json!(["ann", "cid"]));
}

#[test]
fn a_distinct_channel_with_a_third_author_stays_a_group() {
    let mut direct = sample_json("sendbird/direct.json");
    direct["messages"][0]["user"]["user_id"] = "eve".into();
    let it = plan_json(&[&direct], None).unwrap();
    assert_eq!(it.lines(), ["pair eve Lunch?"]);
    assert_eq!(it.groups[0]["members"], json!(["ann", "bob"]));
}
