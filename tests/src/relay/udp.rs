//! Relays UDP flows as a NAT does, with one outside port for each address of a client.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, atomic::Ordering},
};

use tokio::{
    net::UdpSocket,
    sync::mpsc::{self, Receiver, Sender},
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::link::{Direction, Link, PACKETS_IN_FLIGHT};

const DATAGRAM_BYTES: usize = 2_000;

/// A datagram with the time of its arrival.
type Delayed = (Instant, Vec<u8>);

/// The packets between one port of the client and one outside port.
#[derive(Clone)]
struct Flow {
    link: Arc<Link>,
    began: Instant,
    cuts: u64,
    rebinds: u64,
}

impl Flow {
    fn carry(&self, direction: Direction, datagram: &[u8], queue: &Sender<Delayed>) {
        let link = &self.link;
        let lifetime_ms = link.conditions.udp_stops_after_ms.unwrap_or(u64::MAX);
        if self.began.elapsed().as_millis() < u128::from(lifetime_ms)
            && self.cuts == link.cuts.load(Ordering::Relaxed)
            && self.rebinds == link.rebinds.load(Ordering::Relaxed)
            && let Some(at) = link.queue(direction, datagram.len())
            && !link.loses_packet()
        {
            drop(queue.try_send((at, datagram.to_vec())));
        }
    }

    async fn run(
        self,
        inside: Arc<UdpSocket>,
        client: SocketAddr,
        up: Receiver<Delayed>,
    ) -> io::Result<()> {
        let outside = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (queue, down) = mpsc::channel(PACKETS_IN_FLIGHT);
        let read = async {
            let mut buffer = vec![0; DATAGRAM_BYTES];
            while let Ok(bytes) = outside.recv(&mut buffer).await {
                self.carry(Direction::Down, &buffer[..bytes], &queue);
            }
        };
        tokio::join!(
            read,
            deliver(up, &outside, self.link.server),
            deliver(down, &inside, client)
        );
        Ok(())
    }
}

async fn deliver(mut queue: Receiver<Delayed>, socket: &UdpSocket, to: SocketAddr) {
    while let Some((at, datagram)) = queue.recv().await {
        sleep_until(at).await;
        drop(socket.send_to(&datagram, to).await);
    }
}

pub(super) async fn serve(inside: UdpSocket, link: Arc<Link>) -> io::Result<()> {
    let (inside, mut buffer) = (Arc::new(inside), vec![0; DATAGRAM_BYTES]);
    let (mut clients, mut flows, mut tasks) = (HashMap::new(), HashMap::new(), JoinSet::new());
    loop {
        let (bytes, client) = inside.recv_from(&mut buffer).await?;
        let now = (Instant::now(), link.cuts.load(Ordering::Relaxed));
        let (began, cuts) = *clients.entry(client).or_insert(now);
        let (rebinds, link) = (link.rebinds.load(Ordering::Relaxed), Arc::clone(&link));
        let flow = Flow {
            link,
            began,
            cuts,
            rebinds,
        };
        let queue = flows.entry((client, rebinds)).or_insert_with(|| {
            let (queue, up) = mpsc::channel(PACKETS_IN_FLIGHT);
            tasks.spawn(flow.clone().run(Arc::clone(&inside), client, up));
            queue
        });
        flow.carry(Direction::Up, &buffer[..bytes], queue);
    }
}
