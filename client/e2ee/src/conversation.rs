//! One device's state in one encrypted group. It follows the group's events in order, and does no I/O.
//!
//! The server counts all commits of a group, while a reset starts a new MLS group at epoch 0. The server's
//! epoch is therefore `base`, its epoch at the last reset, plus the MLS epoch.

mod commit;
mod events;

use bytes::Bytes;
use chat_client::{Extras, client::internal::encode_plaintext};
use chat_wire::{
    frame::{self, MlsPlaintext, mls_plaintext::What},
    ids::{ClientId, GroupId},
    limits::SCHEME_MLS,
};
use prost::Message;

pub(crate) use commit::Addition;

use crate::{
    Entry, Error, Leaf,
    keys::{self, Group, Keys},
    storage::Envelope,
    store::Log,
};

/// A device starts a new epoch after this many messages, so that no receiver has more keys to skip than the
/// 1,024 that it can.
const MAX_ENCRYPTIONS_PER_EPOCH: u32 = 1_000;

/// The `msg_id` of an own message that the server may or may not have accepted.
const UNKNOWN_ID: i64 = i64::MAX;

/// What a conversation's state file holds.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct State {
    /// The id of the last processed event.
    #[prost(int64, tag = "1")]
    pub(crate) msg_id: i64,
    /// Its place in the group's log.
    #[prost(uint64, tag = "2")]
    pub(crate) group_seq: u64,
    /// The server's epoch after that event.
    #[prost(uint64, tag = "3")]
    pub(crate) epoch: u64,
    #[prost(uint64, tag = "4")]
    base: u64,
    /// The MLS group, or empty if the device lacks the keys of `epoch`.
    #[prost(bytes = "vec", tag = "5")]
    mls: Vec<u8>,
    /// The devices of the last epoch whose keys this device had.
    #[prost(message, repeated, tag = "6")]
    pub(crate) leaves: Vec<Leaf>,
    /// The device's own commit, until an event shows whether it has won.
    #[prost(message, optional, tag = "7")]
    pub(crate) commit: Option<OwnCommit>,
    /// The message that has no answer yet.
    #[prost(message, optional, tag = "8")]
    pub(crate) unsent: Option<OwnMessage>,
    /// The accepted messages whose events have not been processed.
    #[prost(message, repeated, tag = "9")]
    pub(crate) sent: Vec<OwnMessage>,
    /// The epoch in which the device last asked to be added.
    #[prost(uint64, tag = "10")]
    pub(crate) asked_epoch: u64,
    /// How often it has asked since it last had keys.
    #[prost(uint32, tag = "11")]
    pub(crate) asked: u32,
    #[prost(message, required, tag = "12")]
    pub(crate) log: Log,
    /// When the device joined or last replaced its keys, in ms since 1970 by its own clock, which the
    /// server cannot hold back.
    #[prost(uint64, tag = "13")]
    pub(crate) keys_ms: u64,
    /// The messages that the device has encrypted in this epoch.
    #[prost(uint32, tag = "14")]
    encryptions: u32,
    /// The device has missed so many messages of a sender that it can read none until the next epoch.
    #[prost(bool, tag = "15")]
    is_behind: bool,
    /// Fingerprints of the last welcomes, so that a replayed one cannot bring back old keys.
    #[prost(bytes = "vec", repeated, tag = "16")]
    used_welcomes: Vec<Vec<u8>>,
    // Earlier versions have used the tag 17.
    /// The last place in the group's log for which `sync` has waited, so that it waits only once for an
    /// event that never comes.
    #[prost(uint64, tag = "18")]
    pub(crate) awaited_seq: u64,
    /// The messages that were sent together and have no answer yet. `unsent` is empty while there are any.
    #[prost(message, repeated, tag = "19")]
    pub(crate) in_flight: Vec<OwnMessage>,
    /// When the device last found that it cannot join without help, in ms since 1970.
    #[prost(uint64, tag = "20")]
    pub(crate) refused_join_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct OwnCommit {
    #[prost(message, required, tag = "1")]
    pub(crate) request: frame::MlsCommit,
    /// The MLS group after the commit.
    #[prost(bytes = "vec", tag = "2")]
    mls: Vec<u8>,
    #[prost(uint64, tag = "3")]
    base: u64,
    /// The number of the one-to-one conversation that it creates, or 0.
    #[prost(uint32, tag = "4")]
    pub(crate) direct: u32,
}

/// A message of this device. Its plaintext is kept, because a sender cannot decrypt its own message.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct OwnMessage {
    #[prost(message, required, tag = "1")]
    pub(crate) plaintext: MlsPlaintext,
    /// The id under which `encrypted` is sent.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) id: Bytes,
    /// It is absent while no attempt can have been accepted.
    #[prost(message, optional, tag = "3")]
    pub(crate) encrypted: Option<frame::Encrypted>,
    /// The id that the server assigned, or 0.
    #[prost(int64, tag = "4")]
    pub(crate) msg_id: i64,
    // Earlier versions have used the tag 5.
    /// The root of the message's thread, or 0. It travels outside the ciphertext.
    #[prost(int64, tag = "6")]
    pub(crate) thread: i64,
    /// They are encrypted with the plaintext.
    #[prost(message, required, tag = "7")]
    pub(crate) extras: Extras,
}

impl OwnMessage {
    /// The id in the plaintext, which stays the same if that is encrypted again.
    pub(crate) fn plaintext_id(&self) -> Option<ClientId> {
        ClientId::from_slice(match self.plaintext.what.as_ref()? {
            What::Message(message) => &message.client_msg_id,
            What::Operation(operation) => &operation.op_id,
        })
    }
}

pub(crate) struct Conversation {
    pub(crate) group: GroupId,
    pub(crate) state: State,
    mls: Option<Group>,
    /// The entries that are not in the log yet.
    pub(crate) entries: Vec<Entry>,
    /// The envelope of each of those entries.
    pub(crate) envelopes: Vec<Envelope>,
    /// The own messages that the server has accepted since the state was stored.
    pub(crate) accepted: Vec<(ClientId, i64)>,
    /// The welcomes whose key packages are used up once the state is stored.
    pub(crate) welcomes: Vec<Bytes>,
    /// Another device has asked to be added.
    pub(crate) is_join_wanted: bool,
    /// A message was processed.
    pub(crate) has_message: bool,
    /// The device has joined or replaced its keys, and the state lacks the time of that.
    pub(crate) has_new_keys: bool,
}

fn mls_id(group: GroupId, base: u64) -> Vec<u8> {
    [group.0.to_be_bytes(), base.to_be_bytes()].concat()
}

/// The devices of an MLS group, sorted.
fn leaves(mls: &Group) -> Result<Vec<Leaf>, Error> {
    let members = mls.roster().members();
    let leaves = members.iter().map(|it| keys::leaf(&it.signing_identity));
    let mut leaves = leaves.collect::<Result<Vec<_>, _>>()?;
    leaves.sort();
    Ok(leaves)
}

impl Conversation {
    pub(crate) fn new(keys: &Keys, group: GroupId, state: State) -> Result<Self, Error> {
        let mls = (!state.mls.is_empty()).then(|| keys.load(mls_id(group, state.base), &state.mls));
        let mut mls = mls.transpose()?;
        // The state is useless if the file with the device's keys was replaced.
        mls.take_if(|_| !state.leaves.contains(&keys.secrets.me));
        Ok(Self {
            group,
            state,
            mls,
            entries: Vec::new(),
            envelopes: Vec::new(),
            accepted: Vec::new(),
            welcomes: Vec::new(),
            is_join_wanted: false,
            has_message: false,
            has_new_keys: false,
        })
    }

    /// Puts the MLS group into the state, before the state is stored.
    pub(crate) fn freeze(&mut self, keys: &Keys) -> Result<(), Error> {
        let bytes = self.mls.as_mut().map(|mls| keys.to_bytes(mls));
        self.state.mls = bytes.transpose()?.unwrap_or_default();
        Ok(())
    }

    pub(crate) const fn is_joined(&self) -> bool {
        self.mls.is_some()
    }

    /// Whether the sender ratchets need a new epoch, however old the device's keys are.
    pub(crate) const fn needs_new_epoch(&self) -> bool {
        self.state.is_behind || self.state.encryptions >= MAX_ENCRYPTIONS_PER_EPOCH
    }

    /// Deletes the group's keys.
    pub(crate) fn drop_keys(&mut self) {
        self.mls = None;
    }

    /// Encrypts the unsent message in the current epoch.
    pub(crate) fn encrypt(&mut self, id: ClientId) -> Result<(), Error> {
        let mls = self.mls.as_mut().ok_or(Error::NotJoined)?;
        if let Some(own) = &mut self.state.unsent {
            let plaintext = encode_plaintext(own.plaintext.clone(), &own.extras);
            let message = mls.encrypt_application_message(&plaintext, vec![])?;
            self.state.encryptions += 1;
            own.id = Bytes::copy_from_slice(&id.0);
            own.encrypted = Some(frame::Encrypted {
                scheme: SCHEME_MLS,
                data: message.to_bytes()?.into(),
                epoch: self.state.epoch,
            });
        }
        Ok(())
    }

    /// Records that the server has accepted the unsent message.
    pub(crate) fn accept(&mut self, msg_id: i64) {
        if let Some(own) = self.state.unsent.take() {
            self.accept_own(own, msg_id);
        }
    }

    pub(crate) fn accept_own(&mut self, own: OwnMessage, msg_id: i64) {
        // The event of an abandoned message precedes this one, or never comes.
        for abandoned in self
            .state
            .sent
            .iter_mut()
            .filter(|it| it.msg_id == UNKNOWN_ID)
        {
            abandoned.msg_id = msg_id;
        }
        self.accepted
            .extend(own.plaintext_id().map(|id| (id, msg_id)));
        self.state.sent.push(OwnMessage { msg_id, ..own });
    }

    /// Takes the chosen messages out of those that have no answer yet.
    fn take_unanswered(&mut self, is_chosen: impl Fn(&OwnMessage) -> bool) -> Vec<OwnMessage> {
        let mut taken = Vec::from_iter(self.state.unsent.take_if(|it| is_chosen(it)));
        taken.extend(self.state.in_flight.extract_if(.., |it| is_chosen(it)));
        taken.retain(|it| it.encrypted.is_some());
        taken
    }

    /// Stops sending the chosen messages. Their plaintexts stay for a while, in case the server has accepted them.
    pub(crate) fn abandon(&mut self, is_chosen: impl Fn(&OwnMessage) -> bool) {
        for own in self.take_unanswered(is_chosen) {
            self.state.sent.push(OwnMessage {
                msg_id: UNKNOWN_ID,
                ..own
            });
        }
    }

    pub(crate) fn export(
        &self,
        label: &[u8],
        context: &[u8],
        len: usize,
    ) -> Result<Vec<u8>, Error> {
        let mls = self.mls.as_ref().ok_or(Error::NotJoined)?;
        Ok(mls.export_secret(label, context, len)?.to_vec())
    }
}

#[cfg(test)]
mod tests;
