//! The Rust client on a phone's network. These tests count sessions and events, and `bench networks` has the times.

use std::time::Duration;

use anyhow::Result;
use chat_client::{Backoff, Client, Incoming, TransportKind, ids::ConversationId};
use chat_tests::{
    node::Node,
    relay::{
        Conditions,
        scenarios::{Phone, fill},
    },
};
use futures_util::future::try_join_all;

use crate::messages::{next, receive_text, send_text};

mod options;

const PHONE: Conditions = Conditions::PHONE;

/// Runs a test over each kind of address at once, each with its own user and backlog.
async fn on_each_transport(
    conditions: Conditions,
    backlog: usize,
    test: impl AsyncFn(Phone) -> Result<()>,
) -> Result<()> {
    let node = Node::start()?;
    let runs = [("ana", "quic://"), ("bo", "wss://"), ("cy", "")].map(async |(name, scheme)| {
        fill(&node, name, backlog).await?;
        let phone = Phone::new(&node, name, scheme, conditions).await?;
        Box::pin(test(phone)).await
    });
    try_join_all(runs).await.map(drop)
}

#[tokio::test]
async fn a_message_is_sent_wherever_udp_stops() -> Result<()> {
    let node = Node::start()?;
    let runs = [0, 250, 400, 580, 700].map(async |ms| {
        let conditions = Conditions {
            udp_stops_after_ms: Some(ms),
            ..PHONE
        };
        Phone::new(&node, "ana", "", conditions)
            .await?
            .first_screen()
            .await
    });
    for outcome in try_join_all(runs).await? {
        assert!(outcome.sessions <= 2, "{outcome:?}");
    }
    Ok(())
}

#[tokio::test]
async fn quic_is_avoided_after_a_stall_until_the_network_changes() -> Result<()> {
    let node = Node::start()?;
    let phone = Phone::new(&node, "ana", "", PHONE).await?;
    let (client, mut events) = Client::connect(phone.config.clone()).await?;
    let mut uses_quic = async || {
        let connected = next(&mut events, variant!(Incoming::Connected)).await;
        connected.unwrap().transport == TransportKind::Quic
    };
    assert!(uses_quic().await);
    phone.relay.cut();
    send_text(&client, "ben", "hello").await?;
    assert!(!uses_quic().await);
    phone.relay.cut();
    client.resume();
    assert!(!uses_quic().await);
    phone.relay.cut();
    client.network_changed();
    assert!(uses_quic().await);
    Ok(())
}

#[tokio::test]
async fn the_list_a_send_and_the_open_conversation_overtake_a_backlog() -> Result<()> {
    on_each_transport(PHONE.at(64), 1_000, async |phone| {
        let shown = phone.open_conversation(Duration::from_secs(1)).await?;
        for outcome in [shown, phone.first_screen().await?] {
            assert!(outcome.sessions == 1 && outcome.events < 250, "{outcome:?}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_slow_upload_keeps_its_connection() -> Result<()> {
    on_each_transport(PHONE.at(32), 0, async |phone| {
        assert_eq!(phone.upload(40_000).await?.sessions, 1);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_slow_download_keeps_its_connection() -> Result<()> {
    on_each_transport(PHONE.at(32), 0, async |mut phone| {
        phone.config.heartbeat = Some(Duration::from_secs(2));
        assert_eq!(phone.delivery(56_000, |_, _| ()).await?.sessions, 1);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_resume_keeps_a_connection_that_works() -> Result<()> {
    on_each_transport(
        Conditions {
            round_trip_ms: 0,
            ..PHONE
        },
        0,
        async |phone| {
            let (client, _) = Client::connect(phone.config.clone()).await?;
            client.resume();
            tokio::time::sleep(Duration::from_secs(2)).await;
            send_text(&client, "ben", "hello").await?;
            assert_eq!(client.statistics().connects, 1);
            Ok(())
        },
    )
    .await
}

#[tokio::test]
async fn frequent_reports_do_not_keep_a_client_from_connecting() -> Result<()> {
    on_each_transport(PHONE, 0, async |phone| {
        let (client, _) = Client::connect(phone.config.clone()).await?;
        phone.relay.cut();
        let mut sent = std::pin::pin!(send_text(&client, "ben", "hello"));
        loop {
            client.network_changed();
            if let Ok(sent) = tokio::time::timeout(Duration::from_millis(100), &mut sent).await {
                return sent.map(drop);
            }
        }
    })
    .await
}

#[tokio::test]
async fn a_resume_ends_the_backoff() -> Result<()> {
    let mut node = Node::start()?;
    let mut phone = Phone::new(&node, "ana", "wss://", PHONE).await?;
    phone.config.backoff = Backoff {
        first_ms: 3_600_000,
        longest_ms: 3_600_000,
    };
    let (client, mut events) = Client::connect(phone.config.clone()).await?;
    node.kill();
    next(&mut events, |it| {
        matches!(it, Incoming::Disconnected { .. }).then_some(())
    })
    .await?;
    node.restart()?;
    client.resume();
    send_text(&client, "ana", "back").await?;
    receive_text(&mut events, "back").await
}

#[tokio::test]
async fn a_backlog_arrives_once_and_in_order_through_losses_and_network_changes() -> Result<()> {
    on_each_transport(
        Conditions {
            round_trip_ms: 40,
            loss_percent: 3,
            ..PHONE
        },
        1_000,
        async |mut phone| {
            phone.config.event_buffer = 100;
            let (client, mut events) = Client::connect(phone.config.clone()).await?;
            for expected in 1..=1_000 {
                let event = next(&mut events, variant!(Incoming::Event)).await?;
                assert_eq!(event.inbox_seq, expected);
                match expected % 400 {
                    0 => phone.relay.cut(),
                    200 => phone.relay.rebind(),
                    _ => continue,
                }
                client.network_changed();
            }
            assert_eq!(client.read_ahead(ConversationId(1), 0).await?, None);
            Ok(())
        },
    )
    .await
}

#[tokio::test]
async fn an_address_without_a_scheme_connects_at_a_round_trip_of_three_seconds() -> Result<()> {
    let node = Node::start()?;
    let conditions = Conditions {
        round_trip_ms: 3_100,
        ..PHONE
    };
    let phone = Phone::new(&node, "ana", "", conditions).await?;
    let (_client, mut events) = Client::connect(phone.config.clone()).await?;
    assert_eq!(
        next(&mut events, variant!(Incoming::Connected))
            .await?
            .attempts,
        1
    );
    Ok(())
}

#[tokio::test]
async fn a_message_overtakes_a_backlog_that_builds_up_within_a_session() -> Result<()> {
    let node = Node::start()?;
    let phone = Phone::new(&node, "ana", "", PHONE.at(64)).await?;
    let (client, mut events) = Client::connect(phone.config.clone()).await?;
    assert!(!client.is_behind());
    fill(&node, "ana", 1_000).await?;
    let (ben, _) = node.connect("ben").await?;
    send_text(&ben, "ana", "new").await?;
    loop {
        assert!(
            next(&mut events, variant!(Incoming::Event))
                .await?
                .inbox_seq
                < 250
        );
        if let Some(entries) = client.read_ahead(ben.user().into(), 0).await? {
            assert_eq!(entries[0].event.inbox_seq, 1_001);
            return Ok(());
        }
    }
}
