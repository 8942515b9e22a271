//! Records the tokens that sessions use, and ends the sessions whose token a revoked device has used. A client
//! chooses its own device number, so the number alone does not find them.

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    ids::{DeviceId, SessionId, UserId},
};

use super::Leading;
use crate::access;
use crate::base::level::Feature;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::session::Origin;
use crate::runtime::proposals::queue::{MAX_QUEUED, Waiter};
use crate::runtime::shared::Shared;
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::rows::account::{device_tokens_key, lists_token, load_revoked};

impl<S: ShardStore> Leading<'_, S> {
    /// Proposes a change of an account. The request number 0 marks a token for whose record no client waits.
    pub(super) fn change_account(
        &mut self,
        shared: &mut Shared,
        origin: Origin,
        account: Account,
    ) -> Result<(), Unreadable> {
        if let Err(refusal) = self.state.check_feature(account.feature()) {
            shared.out.refuse(origin, refusal);
            return Ok(());
        }
        if let Some(AccountChange::UseToken(used)) = account.change {
            let revoked = load_revoked(self.state.replica.store(), UserId(account.user))?;
            if revoked.revokes(used.token, used.issued_ms) {
                self.close(shared, origin.session, access::revoked_token(true));
                return Ok(());
            }
            self.leader.delivery.set_token(origin.session, used.token);
            if origin.req == 0 {
                return self.record_token(shared, origin.session, account);
            }
        }
        self.propose_for(shared, account, Bytes::new(), Waiter::Request(origin));
        Ok(())
    }

    /// Queues the record of a session's token, unless it is stored. A session that is refused asks again.
    pub(super) fn record_token(
        &mut self,
        shared: &mut Shared,
        session: SessionId,
        record: Account,
    ) -> Result<(), Unreadable> {
        let Some(AccountChange::UseToken(used)) = record.change else {
            return Ok(());
        };
        let key = device_tokens_key(UserId(record.user), DeviceId(used.device));
        if !self.state.level().has(Feature::DeviceTokens)
            || lists_token(self.state.replica.store(), &key, used.token)?
        {
            return Ok(());
        }
        // At a finalization all sessions ask at once, and deliveries need the queue too.
        let has_room = self.leader.proposals.places() > MAX_QUEUED / 2;
        if has_room && self.may_write(shared).is_ok() && !self.is_paused(shared) {
            self.leader.proposals.push_own(record, Bytes::new());
        } else {
            let busy = Refusal::new(Code::Overloaded, "the shard cannot store the token yet");
            shared.out.refuse(Origin { session, req: 0 }, busy);
        }
        Ok(())
    }

    /// Ends the user's sessions that have a revoked token, except that of the `requester`, which waits for its answer.
    pub(super) fn end_revoked_sessions(
        &mut self,
        shared: &mut Shared,
        user: UserId,
        requester: Option<SessionId>,
    ) -> Result<(), Unreadable> {
        let revoked = load_revoked(self.state.replica.store(), user)?;
        let delivery = &self.leader.delivery;
        let mut sessions = delivery.of_user(user).to_vec();
        sessions.retain(|session| {
            let token = delivery.feed(*session).map(|it| it.token);
            // The revocation has just been applied, so no token is newer.
            Some(*session) != requester
                && token.is_some_and(|it| it.digest != 0 && revoked.revokes(it, None))
        });
        for session in sessions {
            self.close(shared, session, access::revoked_token(true));
        }
        Ok(())
    }
}
