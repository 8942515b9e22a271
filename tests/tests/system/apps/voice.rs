//! Tests push-to-talk across the nodes of a cluster, over QUIC and WebSocket, with real Opus audio.

mod encrypted;
mod manual;

use std::{f64::consts::TAU, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use chat_client::{
    Client, Code, Encoding, Trust,
    frame::{self, Body, floor::End},
    ids::{ConversationId, GroupId, MsgId},
    voice::{Floor, FloorError, Heard, Listener},
};
use chat_tests::{
    cluster,
    node::{Options, signal},
    wait::TIMEOUT,
};
use chat_voice::{Capture, PACKET_SAMPLES, Recording, SAMPLE_RATE, codec};
use futures_util::future::{join_all, try_join_all};
use rustix::process::Signal;

use crate::apps::signed_in::Cluster;

const PACKET: Duration = Duration::from_millis(20);

/// One second of a tone that rises from 200 to 600 Hz.
#[expect(clippy::cast_possible_truncation, reason = "the amplitude fits")]
fn sweep() -> Vec<i16> {
    let times = (0..SAMPLE_RATE).map(|at| f64::from(at) / f64::from(SAMPLE_RATE));
    let samples = times.map(|time| 12_000.0 * (TAU * (200.0 + 200.0 * time) * time).sin());
    samples.map(|sample| sample as i16).collect()
}

/// The highest correlation of two signals when the second is delayed by up to the codec's latency.
fn similarity(sent: &[i16], arrived: &[i16]) -> f64 {
    let dot = |left: &[i16], right: &[i16]| -> f64 {
        let pairs = left.iter().zip(right).step_by(16);
        pairs
            .map(|(left, right)| f64::from(*left) * f64::from(*right))
            .sum()
    };
    let delays = (0..PACKET_SAMPLES / 2).step_by(4);
    let best = delays
        .map(|delay| dot(sent, &arrived[delay..]))
        .fold(0.0, f64::max);
    best / (dot(sent, sent) * dot(arrived, arrived)).sqrt()
}

/// Member `number` is on node `number % 3`. The first three use QUIC, and the last one JSON.
async fn connect(cluster: &Cluster, number: usize) -> Result<Client> {
    let node = &cluster.nodes[number % 3];
    let mut config = cluster.config(number, &format!("member{number}"), 1)?;
    if number < 3 {
        config.endpoint = node.quic().parse()?;
        config.trust = Trust::CaFile(node.certificate());
    } else if number == 5 {
        config.encoding = Encoding::Json;
    }
    Ok(Client::connect(config).await?.0)
}

async fn next(listener: &mut Listener) -> Result<Heard> {
    Ok(tokio::time::timeout(TIMEOUT, listener.next()).await??)
}

/// The next burst: its grant, its packets and its end.
async fn burst(listener: &mut Listener) -> Result<(frame::Floor, Vec<(u32, Bytes)>, End)> {
    let Heard::Started(floor) = next(listener).await? else {
        bail!("a burst has no start");
    };
    let mut packets = Vec::new();
    loop {
        match next(listener).await? {
            Heard::Packet { seq, data } => packets.push((seq, data)),
            Heard::Ended(end) => return Ok((*floor, packets, end)),
            Heard::Started(_) => bail!("a burst has no end"),
        }
    }
}

async fn play(floor: &mut Floor, packets: &[Bytes]) -> Result<()> {
    let mut ticks = tokio::time::interval(PACKET);
    for packet in packets {
        ticks.tick().await;
        floor.send(packet.clone())?;
    }
    ticks.tick().await;
    Ok(())
}

fn metric(cluster: &Cluster, name: &str) -> Result<f64> {
    let name = format!("chatd_voice_{name}_total");
    Ok(cluster
        .nodes
        .iter()
        .map(|node| node.metric(&name))
        .sum::<Result<f64, _>>()?)
}

async fn listen(clients: &[Client], to: ConversationId) -> Result<Vec<Listener>> {
    Ok(try_join_all(clients.iter().map(|client| client.listen_to_voice(to))).await?)
}

/// The server drops audio that a loaded machine has delayed, so the listeners need not get every packet.
/// What they get is unchanged.
fn check_packets(sent: &Recording, arrived: &[(u32, Bytes)]) -> Result<()> {
    ensure!(
        arrived.len() * 2 >= sent.packets.len(),
        "{} packets arrived",
        arrived.len()
    );
    ensure!(
        arrived
            .iter()
            .all(|(seq, data)| sent.packets[*seq as usize] == *data)
    );
    Ok(())
}

async fn audio_reaches_every_node(
    cluster: &Cluster,
    all: &[Client],
    to: ConversationId,
) -> Result<()> {
    let (samples, mut listeners) = (sweep(), listen(all, to).await?);
    let sent = codec::encode(&samples)?;
    let mut best = 0.0_f64;
    for speaker in [0, 4] {
        let mut floor = all[speaker].request_floor(to).await?;
        play(&mut floor, &sent.packets).await?;
        floor.release().await?;
        for (number, listener) in listeners
            .iter_mut()
            .enumerate()
            .filter(|it| it.0 != speaker)
        {
            let (floor, packets, end) = burst(listener).await?;
            ensure!(floor.speaker_name == format!("member{speaker}") && end == End::Released);
            check_packets(&sent, &packets).with_context(|| format!("member{number}"))?;
            let mut capture = Capture::default();
            // The first packet aligns the capture with the original.
            capture.add(0, sent.packets[0].clone());
            packets
                .into_iter()
                .for_each(|(seq, data)| capture.add(seq, data));
            best = best.max(similarity(&samples, &codec::decode(&capture.finish())?));
        }
    }
    ensure!(best > 0.7, "the decoded audio correlates by {best}");
    // Each packet has listeners on both other nodes, and two of them on at least one.
    let (received, copies) = (
        metric(cluster, "packets_received")?,
        metric(cluster, "packets_forwarded")?,
    );
    ensure!(
        received < copies && copies <= 2.0 * received,
        "{copies} copies of {received}"
    );
    let (sent, datagrams) = (
        metric(cluster, "packets_sent")?,
        metric(cluster, "datagrams_sent")?,
    );
    ensure!(
        0.0 < datagrams && datagrams < sent,
        "{datagrams} datagrams of {sent}"
    );
    Ok(())
}

async fn simultaneous_requests_have_one_winner(all: &[Client], to: ConversationId) -> Result<()> {
    for _ in 0..10 {
        let (mut won, mut named) = (Vec::new(), Vec::new());
        for answer in join_all(all.iter().map(|client| client.request_floor(to))).await {
            match answer {
                Ok(floor) => won.push(floor),
                Err(FloorError::Busy { name, .. }) => named.push(name),
                Err(other) => return Err(other.into()),
            }
        }
        ensure!(won.len() == 1, "{} winners", won.len());
        ensure!(
            named
                .iter()
                .all(|name| *name == won[0].grant().speaker_name)
        );
        won.remove(0).release().await?;
    }
    Ok(())
}

/// Sends a packet under a grant with a request number, so that its refusal is an ERROR.
async fn forge(from: &Client, grant: &frame::Floor) -> Option<Code> {
    let voice = frame::Voice {
        conversation: grant.conversation,
        term: grant.term,
        grant: grant.grant,
        seq: 999,
        data: Bytes::from_static(b"forged"),
    };
    from.request(Body::Voice(voice)).await.err()?.code()
}

async fn only_members_listen_and_only_the_speaker_speaks(
    cluster: &Cluster,
    all: &[Client],
    group: GroupId,
) -> Result<()> {
    let (to, stranger) = (group.into(), connect(cluster, 7).await?);
    let refused = stranger
        .listen_to_voice(to)
        .await
        .err()
        .and_then(|it| it.code());
    ensure!(refused == Some(Code::NotMember));
    let refused = stranger.request_floor(to).await;
    ensure!(matches!(refused, Err(FloorError::Request(it)) if it.code() == Some(Code::NotMember)));

    let mut listeners = listen(&all[4..], to).await?;
    let mut floor = all[1].request_floor(to).await?;
    for forger in [&stranger, &all[2], &all[3]] {
        ensure!(forge(forger, floor.grant()).await == Some(Code::NoFloor));
    }
    floor.send(Bytes::from_static(b"before"))?;
    all[0].group_remove(group, vec![all[5].user()]).await?;
    play(&mut floor, &vec![Bytes::from_static(b"after"); 10]).await?;
    floor.release().await?;
    let (_, packets, _) = burst(&mut listeners[0]).await?;
    ensure!(packets.iter().any(|it| it.1 == "after") && packets.iter().all(|it| it.1 != "forged"));
    let (_, packets, _) = burst(&mut listeners[1]).await?;
    ensure!(packets.iter().all(|it| it.1 == "before"), "{packets:?}");
    ensure!(listeners[1].next().await.err().and_then(|it| it.code()) == Some(Code::NotMember));
    Ok(())
}

async fn two_users_hear_each_other(all: &[Client]) -> Result<()> {
    for (from, to) in [(&all[0], &all[4]), (&all[4], &all[0])] {
        let mut listener = to.listen_to_voice(from.user().into()).await?;
        let mut floor = from.request_floor(to.user().into()).await?;
        let busy = to.request_floor(from.user().into()).await;
        ensure!(matches!(busy, Err(FloorError::Busy { .. })));
        play(&mut floor, &vec![Bytes::from_static(b"direct"); 10]).await?;
        floor.release().await?;
        ensure!(!burst(&mut listener).await?.1.is_empty());
    }
    Ok(())
}

async fn a_speaker_who_vanishes_loses_the_floor(all: &[Client], to: ConversationId) -> Result<()> {
    let mut listener = all[1].listen_to_voice(to).await?;
    let _silent = all[2].request_floor(to).await?;
    ensure!(burst(&mut listener).await?.2 == End::Silent);
    let _held = all[3].request_floor(to).await?;
    all[3].close().await;
    ensure!(burst(&mut listener).await?.2 == End::Lost);
    Ok(all[0].request_floor(to).await?.release().await?)
}

/// The leader of the home is paused with the speaker's connection. It wakes up as a deposed leader, with
/// that speaker's audio in its socket.
async fn a_stale_speaker_is_not_heard(
    cluster: &Cluster,
    to: ConversationId,
    home: usize,
) -> Result<()> {
    let join = async |place: usize, name| {
        anyhow::Ok(Client::connect(cluster.config(place, name, 2)?).await?.0)
    };
    let old = join(home, "member0").await?;
    let (new, hearing) = (
        join(home + 1, "member1").await?,
        join(home + 2, "member2").await?,
    );
    let mut listener = hearing.listen_to_voice(to).await?;
    let mut stale = old.request_floor(to).await?;
    ensure!(matches!(next(&mut listener).await?, Heard::Started(_)));
    let process = cluster.nodes[home].process().context("the leader runs")?;
    signal(process, Signal::STOP);
    let granted = async {
        play(&mut stale, &vec![Bytes::from_static(b"stale"); 20]).await?;
        let floor = new.request_floor(to).await?;
        let heard = next(&mut listener).await?;
        ensure!(heard == Heard::Ended(End::Lost), "{heard:?} was heard");
        anyhow::Ok(floor)
    };
    let granted = granted.await;
    signal(process, Signal::CONT);
    let mut floor = granted?;
    ensure!(floor.grant().term > stale.grant().term);
    let ended = async {
        // The old leader may take its shard back, which ends the new grant as well.
        while stale.send(Bytes::from_static(b"stale")).is_ok() {
            drop(floor.send(Bytes::from_static(b"new")));
            tokio::time::sleep(PACKET).await;
        }
    };
    tokio::time::timeout(TIMEOUT, ended).await?;
    ensure!(forge(&old, stale.grant()).await == Some(Code::NoFloor));
    floor.release().await?;
    // Whatever the listener hears until a last burst reaches it, none of it is the old speaker's.
    let arrived = async {
        loop {
            match listener.next().await? {
                Heard::Packet { data, .. } if data == "last" => return Ok(()),
                Heard::Packet { data, .. } => ensure!(data == "new", "{data:?} was heard"),
                Heard::Started(floor) => ensure!(floor.speaker == new.user().0),
                Heard::Ended(_) => {}
            }
        }
    };
    let spoken = async {
        loop {
            if let Ok(mut floor) = new.request_floor(to).await {
                drop(play(&mut floor, &vec![Bytes::from_static(b"last"); 10]).await);
            }
        }
    };
    tokio::select! {
        arrived = tokio::time::timeout(TIMEOUT, arrived) => arrived?,
        () = spoken => unreachable!("the speaker never stops"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_speaker_is_heard_by_members_on_all_nodes_and_transports() -> Result<()> {
    let cluster = Cluster::start_with(
        &Options::default()
            .with_production_thresholds()
            .with_fixed_leaders(),
    )?;
    let all = try_join_all((0..6).map(|number| connect(&cluster, number))).await?;
    let names = all[1..].iter().map(Client::name).collect();
    let created = all[0].group_create("crew", names).await?;
    let (group, to) = (GroupId(created.group), ConversationId(created.group));
    audio_reaches_every_node(&cluster, &all, to)
        .await
        .context("audio")?;
    simultaneous_requests_have_one_winner(&all, to)
        .await
        .context("simultaneous requests")?;
    only_members_listen_and_only_the_speaker_speaks(&cluster, &all, group)
        .await
        .context("access")?;
    two_users_hear_each_other(&all)
        .await
        .context("one-to-one")?;
    a_speaker_who_vanishes_loses_the_floor(&all, to)
        .await
        .context("a speaker who vanishes")?;
    Box::pin(encrypted::only_devices_with_the_key_hear(&cluster))
        .await
        .context("encryption")?;
    let home = cluster::leads(&cluster.nodes, MsgId(created.msg_id).shard().0)?;
    a_stale_speaker_is_not_heard(&cluster, to, home)
        .await
        .context("failover")
}
