//! Tells a user's attached sessions about changes of the account.

use chat_wire::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::UserId,
};

use crate::{
    host::{leader::Leading, shared::Shared},
    message::ToSession,
    shard::{account::devices, effects::AccountNotice},
    store::ShardStore,
};

impl<S: ShardStore> Leading<'_, S> {
    pub(super) fn account_changed(
        &mut self,
        shared: &mut Shared,
        user: UserId,
        notice: AccountNotice,
    ) {
        let message = match notice {
            AccountNotice::Revoked(device) => {
                if let Some(session) = self.leader.delivery.of_device(user, device) {
                    self.close(shared, session, devices::revoked());
                }
                return;
            }
            AccountNotice::Erased => {
                let erased = Refusal::new(Code::BadToken, "this account was erased");
                for session in self.leader.delivery.of_user(user).to_vec() {
                    self.close(shared, session, erased.clone());
                }
                return;
            }
            // Only a session knows its current token, because REAUTH does not reach the shard.
            AccountNotice::TokensNotBefore(unix_ms) => ToSession::TokensNotBefore(unix_ms),
            AccountNotice::Datum(entry) => {
                ToSession::Signal(Body::AccountDataPage(frame::AccountDataPage {
                    version: entry.version,
                    entries: vec![*entry],
                    more: false,
                }))
            }
        };
        for session in self.leader.delivery.of_user(user) {
            shared.tell(*session, message.clone());
        }
    }
}
