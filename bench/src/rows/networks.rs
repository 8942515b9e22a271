//! Measures how long a user of the Rust client waits on a phone's network.

use std::time::Duration;

use anyhow::Result;
use chat_tests::relay::{
    Conditions, Relay,
    scenarios::{Outcome, Phone, fill},
};
use futures_util::future::try_join_all;

use crate::{
    node,
    report::{Threshold, print_highest},
};

/// The command line of `bench networks`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Devices that run each scenario, each on its own link. The slowest counts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=10))]
    devices: u32,
    /// Messages ahead of the one in the open conversation.
    #[arg(long, default_value_t = 100_000)]
    backlog: usize,
    /// The percentage of packets that are lost at random.
    #[arg(long, default_value_t = 0)]
    loss_percent: u8,
}

impl Plan {
    async fn row(
        &self,
        name: &str,
        seconds: f64,
        scenario: impl AsyncFn(u32) -> Result<Outcome>,
    ) -> Result<()> {
        let outcomes = try_join_all((0..self.devices).map(|it| Box::pin(scenario(it)))).await?;
        let times = Vec::from_iter(outcomes.iter().map(|it| it.time.as_secs_f64()));
        Threshold::at_most(name, "s", (seconds, seconds)).print_worst(&times);
        let sessions = Vec::from_iter(outcomes.iter().map(|it| it.sessions as f64));
        print_highest(name, "sessions", &sessions);
        Ok(())
    }
}

pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let node = node::start(None, &[]).await?;
    fill(&node, "waiting", 1_000).await?;
    fill(&node, "behind", plan.backlog).await?;
    let network = Conditions {
        loss_percent: plan.loss_percent,
        ..Conditions::PHONE
    };
    let new_user = async |scheme: &str, conditions| {
        Phone::new(&node, &uuid::Uuid::now_v7().to_string(), scheme, conditions).await
    };
    let udp_for = |ms| Conditions {
        udp_stops_after_ms: Some(ms),
        ..network
    };
    for (step, ms) in [("the handshake", 250), ("WELCOME", 580)] {
        let scenario = async |_| new_user("", udp_for(ms)).await?.first_screen().await;
        plan.row(&format!("UDP stops after {step}"), 5.0, scenario)
            .await?;
    }
    let transports = [
        ("QUIC", "quic://", network),
        ("WebSocket", "wss://", network),
        ("UDP blocked", "", udp_for(0)),
    ];
    for (name, scheme, network) in transports {
        let phone = async |user, kbits| Phone::new(&node, user, scheme, network.at(kbits)).await;
        let scenario = async |_| phone("waiting", 64).await?.first_screen().await;
        plan.row(
            &format!("{name}: list and SENT at 64 kbit/s"),
            5.0,
            scenario,
        )
        .await?;
        let scenario = async |_| new_user(scheme, network.at(32)).await?.upload(40_000).await;
        plan.row(&format!("{name}: 40 kB at 32 kbit/s"), 15.0, scenario)
            .await?;
        for (change, disturb) in [
            ("new address", Relay::rebind as fn(&Relay)),
            ("dead connection", Relay::cut),
        ] {
            let scenario = async |_| {
                let phone = new_user(scheme, network).await?;
                phone
                    .delivery(300, |relay, client| {
                        disturb(relay);
                        client.network_changed();
                    })
                    .await
            };
            plan.row(&format!("{name}: {change}"), 2.0, scenario)
                .await?;
        }
        for kbits in [64, 2_000] {
            // The devices meet different phases of the requests.
            let pause =
                |device| Duration::from_secs(3) + Duration::from_secs(1) * device / plan.devices;
            let scenario = async |it| {
                phone("behind", kbits)
                    .await?
                    .open_conversation(pause(it))
                    .await
            };
            plan.row(
                &format!("{name}: open conversation at {kbits} kbit/s"),
                2.0,
                scenario,
            )
            .await?;
        }
    }
    Ok(())
}
