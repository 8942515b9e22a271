//! Passes FLOOR and VOICE frames from the background task to the application's listeners, and keeps the
//! state of the session's own grant. Audio bypasses [`crate::Events`], so it displaces no other signal.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use chat_wire::frame::{self, floor::End};
use tokio::sync::mpsc;

/// The signals that wait for one listener, which is ten seconds of audio. Further ones are dropped.
const SIGNALS: usize = 512;
/// The part of that queue which audio leaves free for the other signals.
const RESERVED: usize = 64;

/// What the background task tells a listener.
#[derive(Debug)]
pub(crate) enum Signal {
    Floor(Box<frame::Floor>),
    Voice(frame::Voice),
    /// The session has ended, and the next one listens to nothing.
    Disconnected,
}

/// The listeners and the grant of one client.
#[derive(Debug, Default)]
pub(crate) struct VoiceHub(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    listeners: BTreeMap<u64, mpsc::Sender<Signal>>,
    /// The session's last grant by conversation, term and number, and why it has ended.
    own: Option<((u64, u64, u64), End)>,
}

const fn grant_of(floor: &frame::Floor) -> (u64, u64, u64) {
    (floor.conversation, floor.term, floor.grant)
}

impl VoiceHub {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers the listener of a conversation, and closes the queue of an earlier one.
    pub(crate) fn subscribe(&self, conversation: u64) -> mpsc::Receiver<Signal> {
        let (sender, receiver) = mpsc::channel(SIGNALS);
        self.state().listeners.insert(conversation, sender);
        receiver
    }

    /// Forgets a listener that has closed its queue. Returns false if another has replaced it.
    pub(crate) fn unsubscribe(&self, conversation: u64) -> bool {
        let listeners = &mut self.state().listeners;
        let is_own = listeners
            .get(&conversation)
            .is_some_and(mpsc::Sender::is_closed);
        is_own && listeners.remove(&conversation).is_some()
    }

    /// Why the session's grant has ended, or [`End::None`] while it lasts.
    pub(crate) fn end_of(&self, floor: &frame::Floor) -> End {
        let own = self.state().own.filter(|own| own.0 == grant_of(floor));
        own.map_or(End::Lost, |(_, end)| end)
    }

    pub(crate) fn floor(&self, floor: frame::Floor) {
        let mut state = self.state();
        match (floor.mine, floor.end(), &mut state.own) {
            (true, End::None, own) => *own = Some((grant_of(&floor), End::None)),
            (true, end, Some((grant, own @ End::None))) if *grant == grant_of(&floor) => *own = end,
            _ => {}
        }
        if let Some(listener) = state.listeners.get(&floor.conversation) {
            drop(listener.try_send(Signal::Floor(Box::new(floor))));
        }
    }

    pub(crate) fn voice(&self, voice: frame::Voice) {
        let state = self.state();
        let listener = state.listeners.get(&voice.conversation);
        if let Some(listener) = listener.filter(|it| it.capacity() > RESERVED) {
            drop(listener.try_send(Signal::Voice(voice)));
        }
    }

    pub(crate) fn disconnected(&self) {
        let mut state = self.state();
        if let Some((_, end @ End::None)) = &mut state.own {
            *end = End::Lost;
        }
        // A listener that misses this would never listen again, so its queue is closed instead.
        let listeners = &mut state.listeners;
        listeners.retain(|_, listener| listener.try_send(Signal::Disconnected).is_ok());
    }

    /// Ends all listeners, because the client has ended.
    pub(crate) fn close(&self) {
        self.disconnected();
        self.state().listeners.clear();
    }
}
