//! The devices of the workload, which send at its pace and record what they receive.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use chat_client::{
    Client, Content, Events, Incoming, SendError, Target,
    frame::{self, content::Kind, event::What},
    ids::GroupId,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval_at, timeout},
};

use super::{Chatter, Participants, Places, Sends, WITHIN, lock};
use crate::checker::{Attempt, CHANGE, FOREIGN, Outcome, Seen, View, body_hash};

/// In a closed loop, a device waits while this many of its messages have no answer.
const UNANSWERED: usize = 8;
/// With groups, one message in this many goes to the sender's group.
const GROUP_EVERY: u32 = 5;

/// A user's device that stays connected for the whole run.
pub(super) struct Device {
    person: u32,
    partner: String,
    group: Option<GroupId>,
    places: Places,
    pace: Duration,
    is_open_loop: bool,
    text: fn(u32) -> String,
    /// People take turns, so that the load is even.
    first_send: Instant,
    client: Client,
    sends: Arc<Mutex<Sends>>,
    received: watch::Sender<u32>,
    view: View,
    /// The last message that it has sent, and the last that it has received, in each place.
    last: HashMap<u32, u32>,
    answers: HashMap<u32, u32>,
}

impl Device {
    pub(super) fn new(
        chatter: &Chatter,
        person: u32,
        group: Option<GroupId>,
        client: Client,
        received: watch::Sender<u32>,
    ) -> Self {
        let participants = &chatter.participants;
        Self {
            person,
            partner: participants.name(person ^ 1),
            group,
            places: participants.places(person),
            pace: participants.pace,
            is_open_loop: participants.is_open_loop,
            text: participants.text,
            first_send: Instant::now() + participants.pace * person / participants.people,
            client,
            sends: Arc::clone(&chatter.sends),
            received,
            view: View {
                user: person,
                device: 1,
                ..View::default()
            },
            last: HashMap::new(),
            answers: HashMap::new(),
        }
    }

    pub(super) async fn live(
        mut self,
        mut events: Events,
        stop: watch::Receiver<bool>,
    ) -> Result<View> {
        let mut pace = interval_at(self.first_send, self.pace);
        if !self.is_open_loop {
            pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        let mut unanswered = FuturesUnordered::new();
        let mut until = None;
        loop {
            tokio::select! {
                incoming = events.recv() => match incoming.context("the client has ended")? {
                    Incoming::Event(event) => self.receive(&event),
                    Incoming::Gap { oldest, head } => bail!("a gap: {oldest} of {head}"),
                    Incoming::Closed(error) => return Err(error.into()),
                    Incoming::Disconnected { reason, .. } => {
                        eprintln!("person {} was disconnected: {reason}", self.person);
                        lock(&self.sends).disruptions[self.person as usize].disconnects += 1;
                    }
                    _ => {}
                },
                Some((number, due, answer)) = unanswered.next() => self.answered(number, due, answer),
                due = pace.tick() => {
                    if *stop.borrow() {
                        let until = *until.get_or_insert_with(|| Instant::now() + WITHIN);
                        // What is missing then is found by the checker.
                        if self.has_all() || Instant::now() > until {
                            self.client.close().await;
                            return Ok(self.view);
                        }
                    } else if self.is_open_loop || unanswered.len() < UNANSWERED {
                        let (number, to, text) = self.next();
                        let pending = self.client.send(to, Content::text(text)).await?;
                        unanswered.push(async move { (number, due, pending.await) });
                    }
                }
            }
        }
    }

    fn next(&mut self) -> (u32, Target, String) {
        let mut sends = lock(&self.sends);
        let number = u32::try_from(sends.attempts.len()).expect("a test is short");
        let text = (self.text)(number);
        let (to, place) = match self.group.filter(|_| number.is_multiple_of(GROUP_EVERY)) {
            Some(group) => (Target::Group(group), self.places.group),
            None => (Target::name(&self.partner), self.places.pair),
        };
        sends.began.push(Instant::now());
        sends.attempts.push(Attempt {
            sender: self.person,
            place,
            body: body_hash(text.as_bytes()),
            outcome: Outcome::Unknown,
        });
        let answers = self.answers.get(&place).filter(|_| !sends.clocks_differ);
        let before = [self.last.insert(place, number), answers.copied()];
        let orders = before.into_iter().flatten();
        sends
            .orders
            .extend(orders.map(|before| vec![before, number]));
        (number, to, text)
    }

    fn answered(&self, number: u32, due: Instant, answer: Result<frame::Sent, SendError>) {
        let mut sends = lock(&self.sends);
        let since = sends.began[number as usize];
        sends.timings.waits.push((since.into(), since.elapsed()));
        let from_due = (due.into(), due.elapsed());
        sends.timings.waits_from_due.push(from_due);
        let longest = &mut sends.disruptions[self.person as usize].longest_wait;
        *longest = since.elapsed().max(*longest);
        sends.attempts[number as usize].outcome = match answer {
            Ok(sent) => Outcome::Acked {
                msg_id: sent.msg_id,
                group_seq: sent.seq,
            },
            Err(error) => {
                sends.refusals.push(error.to_string());
                Outcome::Refused
            }
        };
    }

    fn receive(&mut self, event: &frame::Event) {
        let seen = seen(event, self.client.user().0, self.places);
        self.view.events.push(seen);
        if !seen.own && ![FOREIGN, CHANGE].contains(&seen.message) {
            self.answers.insert(seen.place, seen.message);
            self.received.send_replace(seen.message);
            let sends = &mut *lock(&self.sends);
            let since = sends.began.get(seen.message as usize);
            let delivery = since.map(|since| (since.into_std(), since.elapsed()));
            sends.timings.deliveries.extend(delivery);
        }
    }

    /// Whether every message of its conversations is answered, and has arrived.
    fn has_all(&self) -> bool {
        let sends = lock(&self.sends);
        let own = sends
            .attempts
            .iter()
            .filter(|it| [self.places.pair, self.places.group].contains(&it.place));
        let mut acknowledged = 0;
        for attempt in own {
            match attempt.outcome {
                Outcome::Acked { .. } => acknowledged += 1,
                Outcome::Refused => {}
                Outcome::Unknown => return false,
            }
        }
        self.view.events.len() >= acknowledged + usize::from(self.group.is_some())
    }
}

/// What a device finds that comes for the first time.
pub(super) async fn fresh_device(participants: &Participants, person: u32) -> Result<View> {
    let (client, mut events) = Client::connect(participants.device(person, 2)).await?;
    let places = participants.places(person);
    let mut view = View {
        user: person,
        device: 2,
        ..View::default()
    };
    while view
        .head
        .is_none_or(|head| view.events.last().map_or(0, |it| it.inbox_seq) < head)
    {
        let incoming = timeout(WITHIN, events.recv()).await;
        match incoming.with_context(|| format!("{} of {:?}", view.events.len(), view.head))? {
            Some(Incoming::Connected(connected)) => view.head = Some(connected.inbox_head),
            Some(Incoming::Event(event)) => {
                view.events.push(seen(&event, client.user().0, places));
            }
            Some(Incoming::Closed(error)) => return Err(error.into()),
            None => bail!("the client has ended"),
            _ => {}
        }
    }
    client.close().await;
    Ok(view)
}

/// An event as the checker wants it; `user` is whose device it is.
fn seen(event: &frame::Event, user: u64, places: Places) -> Seen {
    let text = match &event.what {
        Some(What::Message(message)) => {
            match message.content.as_ref().and_then(|it| it.kind.as_ref()) {
                Some(Kind::Text(text)) => text.as_str(),
                _ => "",
            }
        }
        _ => "",
    };
    let number = text
        .split(' ')
        .next()
        .and_then(|number| number.parse().ok());
    let is_group = event.group_seq > 0;
    let is_change = is_group && !matches!(event.what, Some(What::Message(_)));
    Seen {
        inbox_seq: event.inbox_seq,
        msg_id: event.msg_id,
        body: body_hash(text.as_bytes()),
        place: if is_group { places.group } else { places.pair },
        message: number.unwrap_or(if is_change { CHANGE } else { FOREIGN }),
        group_seq: event.group_seq,
        own: event.sender == user,
    }
}
