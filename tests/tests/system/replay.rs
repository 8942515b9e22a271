//! A dataset replay that is small enough for every test run. It plays up to 200 conversations while servers and
//! clients are killed. `cargo xtask replay` plays the whole dataset.

use std::{path::PathBuf, sync::atomic::Ordering, time::Duration};

use chat_tests::{
    dataset, node,
    replay::{
        faults, plan,
        run::{self, Settings},
        stage::Stage,
    },
    size,
};

fn settings(options: plan::Options) -> Settings {
    Settings {
        options,
        cache: node::workspace().join(".cache"),
        speed: None,
        nodes: 1,
        split: false,
        kills: 1,
        kill_every: None,
        away: Duration::ZERO,
        processes: 0,
        simple: false,
        program: PathBuf::from(env!("CARGO_BIN_EXE_replay")),
        keep: None,
        plot: None,
        // With the rate limits of people: they are part of what is tried. Acknowledgements
        // wait long for their commit, so that a kill takes many of them with it.
        node: node::Options {
            environment: vec![("CHATD_SHARDS_ACK_FLUSH_MS".into(), "2000".into())],
            // A kill must be able to hit a sync, which takes no time on tmpfs.
            small_storage: false,
            ..node::Options::default()
        },
        talk: false,
    }
}

fn play(settings: &Settings) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let outcome = runtime
        .block_on(Box::pin(run::run(settings)))
        .expect("the replay runs");
    println!("{}", outcome.table);
    let failed_checks = outcome.failed_checks(settings);
    assert!(
        failed_checks.is_empty(),
        "{}\n{}",
        outcome.table,
        failed_checks.join("\n")
    );
}

/// Each leads a third of the shards and has a third of the devices.
#[test]
fn conversations_among_three_nodes_survive_the_death_of_leaders() {
    let options = plan::Options {
        conversations: Some(if size::is_long() { 200 } else { 50 }),
        seed: 3,
        ..plan::Options::default()
    };
    play(&Settings {
        nodes: 3,
        kills: 2,
        ..settings(options)
    });
}

#[test]
fn two_hundred_conversations_of_two_survive_a_kill_of_the_server() {
    let options = plan::Options {
        conversations: Some(200),
        pairs_only: true,
        ..plan::Options::default()
    };
    play(&Settings {
        simple: true,
        ..settings(options)
    });
}

#[test]
fn conversations_and_groups_survive_kills_of_the_server_and_of_a_client() {
    let options = plan::Options {
        conversations: Some(if size::is_long() { 200 } else { 50 }),
        seed: 2,
        ..plan::Options::default()
    };
    play(&Settings {
        processes: 1,
        ..settings(options)
    });
}

/// The other nodes of a cluster can settle the last messages while the killed one is away.
#[tokio::test(flavor = "multi_thread")]
async fn a_kill_waits_for_no_progress_once_every_message_is_settled() -> anyhow::Result<()> {
    let plan = plan::Plan::new(&dataset::sample(1, 5), &plan::Options::default());
    let stage = Stage::new(&plan);
    stage.settled.store(plan.sends(), Ordering::Relaxed);
    let mut node = node::Node::start()?;
    let kill = faults::Kill {
        at_permille: 1_000,
        away: Duration::ZERO,
    };
    let program = PathBuf::from(env!("CARGO_BIN_EXE_replay"));
    faults::kill_server(&mut node, kill, &stage, &mut [], &program).await?;
    assert_eq!(node.get("/readyz")?.0, 200);
    Ok(())
}
