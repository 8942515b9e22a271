//! A client that is killed at random points while it sends, receives and follows commits.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Result, ensure};
use chat_app::{Chat, ChatOptions, GroupKind};
use chat_client::ids::GroupId;
use chat_e2ee::{Device, Plaintext};
use tokio::time::sleep;

use crate::support::*;

const TEST: &str = "kills::nothing_is_lost_doubled_or_undecryptable";
/// The test runs itself with this variable, as the client that is killed.
const CHILD: &str = "CHAT_APP_CHILD";

type Plan = (String, String, [u64; 2], usize);

async fn child((address, directory, groups, round): Plan) -> Result<()> {
    let ana = Chat::open(
        &directory,
        "ana",
        ChatOptions::new(address, "dev:ana".to_owned()),
    )
    .await?;
    let _view = (round % 2 == 0).then(|| ana.timeline(groups[0]));
    for number in 0..4 {
        let (group, text) = (groups[number % 3 / 2], format!("ana {round:05} {number}"));
        while ana.outbox().await?.len() > 2 {
            sleep(Duration::from_millis(5)).await;
        }
        ana.send(group, &text).await?;
        println!("\n{group} {text}");
    }
    sleep(Duration::from_secs(10)).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_doubled_or_undecryptable() -> Result<()> {
    if let Ok(plan) = std::env::var(CHILD) {
        return child(serde_json::from_str(&plan)?).await;
    }
    let kills = std::env::var("CHAT_APP_KILLS").map_or(Ok(60), |it| it.parse())?;
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let mut cy = Device::open(world.client("cy").await?, world.path("cy")).await?;
    let groups = [
        group(&ana, &["ben", "cy"], GroupKind::Encrypted).await?,
        group(&ana, &["ben"], GroupKind::Plain).await?,
    ];
    ana.suspend(0).await?;
    let (mut promised, mut longest_ms) = (String::new(), 300);
    for round in 0..kills {
        let plan: Plan = (world.node.websocket(), world.path("ana"), groups, round);
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([TEST, "--exact", "--nocapture"])
            .env(CHILD, serde_json::to_string(&plan)?);
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let life = Duration::from_micros(rand::random_range(0..longest_ms * 1000));
        let killed = tokio::task::spawn_blocking(move || {
            std::thread::sleep(life);
            child.kill().and_then(|()| child.wait_with_output())
        });
        let (group, text) = (groups[round % 2], format!("ben {round:05}"));
        ben.send(group, &text).await?;
        promised += &format!("{group} {text}\n");
        match round % 10 {
            0 => cy.update_keys(GroupId(groups[0])).await.map(drop)?,
            5 => cy
                .send(
                    GroupId(groups[0]),
                    Plaintext::text(format!("cy {round:05}")),
                )
                .await
                .map(drop)?,
            _ => {}
        }
        let output = killed.await??;
        ensure!(
            output.status.code().is_none(),
            "the client has ended by itself"
        );
        let output = String::from_utf8(output.stdout)?;
        // The kills spread over the client's work, however fast the machine is.
        longest_ms = if output.matches(" ana ").count() > 2 {
            longest_ms * 9 / 10
        } else {
            3_000.min(longest_ms * 21 / 20 + 1)
        };
        promised += &(output + "\n");
    }
    ana.resume();
    flush(&ben).await?;
    for group in groups {
        ana.send(group, "end").await?;
        last_is(&ben, group, "end").await?;
        let (mut own, mut other) = (View::of(&ana, group), View::of(&ben, group));
        let texts = other.load_all().await?.texts();
        own.load_all().await?.shows(&texts).await?;
        assert!(!texts.contains(&"(unreadable)"));
        for sender in ["ana", "ben", "cy"] {
            assert!(
                texts
                    .iter()
                    .filter(|it| it.starts_with(sender))
                    .is_sorted_by(|a, b| a < b),
                "{texts:?}"
            );
        }
        for text in promised
            .lines()
            .filter_map(|it| it.strip_prefix(&format!("{group} ")))
        {
            assert!(texts.contains(&text), "{text} is lost");
        }
    }
    flush(&ana).await?;
    assert_eq!(ana.outbox().await?, []);
    let sent = promised.matches(" ana ").count();
    println!("{kills} kills, and {sent} messages of the client that was killed");
    assert!(sent > kills / 4);
    Ok(())
}
