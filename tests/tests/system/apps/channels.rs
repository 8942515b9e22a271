//! Tests a channel across the nodes of a cluster, through the loss of its home's leader.

use anyhow::{Result, ensure};
use chat_client::{
    Client, Code, Content, Events, HistoryFrom, Incoming, RequestError, Start,
    frame::{self, Body, content::Kind, event::What},
    ids::{GroupId, MsgId},
};
use chat_tests::cluster;

use crate::{apps::signed_in::Cluster, messages::next};

/// The text of a message. Every fifth is too long to come with a head.
fn text(number: usize) -> String {
    let padding = if number.is_multiple_of(5) { 20_000 } else { 0 };
    format!("message {number}{}", ".".repeat(padding))
}

async fn send(from: &Client, to: GroupId, numbers: std::ops::Range<usize>) -> Result<frame::Sent> {
    let mut last = frame::Sent::default();
    for number in numbers {
        last = from
            .send(to.into(), Content::text(text(number)))
            .await?
            .await?;
    }
    Ok(last)
}

/// Checks that the next messages of the channel are exactly these.
async fn receive(events: &mut Events, numbers: std::ops::Range<usize>) -> Result<()> {
    for number in numbers {
        let message = next(events, |incoming| match incoming {
            Incoming::ChannelEvent(frame::Event {
                what: Some(What::Message(it)),
                ..
            }) => Some(it),
            _ => None,
        });
        let kind = message.await?.content.and_then(|content| content.kind);
        ensure!(
            kind == Some(Kind::Text(text(number))),
            "message {number} is not next"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_get_every_message_once_and_in_order_and_a_former_member_gets_none() -> Result<()> {
    let mut cluster = Cluster::start()?;
    let (ann, _) = cluster.connect(0, "ann", Start::Fresh).await?;
    let mut members = Vec::new();
    for (node, name) in ["bob", "cat", "dan"].into_iter().enumerate() {
        members.push(cluster.connect(node, name, Start::Fresh).await?);
    }
    let names = ["bob", "cat", "dan", "eve"].map(String::from).to_vec();
    let channel = GroupId(ann.channel_create("news", names).await?.group);
    let sent = send(&ann, channel, 0..10).await?;
    for (_, events) in &mut members {
        receive(events, 0..10).await?;
    }

    // One member goes offline, and the leader of the channel's home dies.
    let (dan, _) = members.remove(2);
    dan.close().await;
    let home = cluster::leads(&cluster.nodes, MsgId(sent.msg_id).shard().0)?;
    send(&ann, channel, 10..15).await?;
    cluster.nodes[home].kill();
    let sent = send(&ann, channel, 15..20).await?;
    let (_dan, mut events) = cluster
        .connect(home + 1, "dan", Start::Saved(dan.state()))
        .await?;
    receive(&mut events, 10..20).await?;
    for (_, events) in &mut members {
        receive(events, 10..20).await?;
    }

    let (cat, _) = &members[1];
    cluster.chatctl("ann", &["group", "remove", &channel.to_string(), "cat"])?;
    send(&ann, channel, 21..22).await?;
    receive(&mut events, 21..22).await?;
    let read = cat.request(Body::History(frame::HistoryGet {
        conversation: channel.0,
        from: Some(frame::history_get::From::AfterSeq(sent.seq + 1)),
        limit: 0,
    }));
    let read = read.await;
    ensure!(
        matches!(&read, Err(RequestError::Refused(it)) if it.code == Some(Code::NotMember)),
        "{read:?}"
    );

    cluster::quiesce(&cluster.nodes)?;
    // A member who never connected finds the channel, its unread count and its history.
    let (eve, _) = cluster.connect(home + 2, "eve", Start::Fresh).await?;
    let listed = eve
        .conversations(Default::default(), 0)
        .await?
        .conversations;
    ensure!(
        listed.len() == 1 && listed[0].channel && listed[0].unread == 21,
        "{listed:?}"
    );
    let newest = eve
        .history(channel.into(), HistoryFrom::Before(0), 1)
        .await?;
    ensure!(newest.more && newest.events[0].group_seq == listed[0].group_seq);
    let history = cluster.chatctl("eve", &["history", "group:news", "-n", "1"])?;
    ensure_contains!(history, "message 21");
    cluster.chatctl("eve", &["audit"])?;

    cluster.chatctl("eve", &["group", "create", "--channel", "weather", "bob"])?;
    cluster.chatctl("eve", &["send", "group:weather", "rain"])?;
    cluster::quiesce(&cluster.nodes)?;
    let printed = cluster.chatctl("eve", &["conversations"])?;
    ensure!(
        printed
            .lines()
            .nth(1)
            .is_some_and(|it| it.contains("channel") && it.contains("rain")),
        "{printed}"
    );
    Ok(())
}
