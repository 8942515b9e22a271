//! Charges what a session has spent to its user's buckets, and tells the user's sessions to wait.

use chat_proto::ids::{DeviceId, SessionId, UserId};

use super::Leading;
use crate::replication::store::ShardStore;
use crate::rpc::session::ToSession;
use crate::runtime::shared::Shared;

impl<S: ShardStore> Leading<'_, S> {
    /// Charges what a session reports. If a bucket of its user is empty, all sessions of the user are
    /// told to wait. A newer session of the same device is told the amount.
    pub(crate) fn spent(
        &mut self,
        shared: &mut Shared,
        session: SessionId,
        user: UserId,
        device: DeviceId,
        units: i64,
        inboxes: u32,
    ) {
        let settings = &shared.settings;
        let now = shared.now;
        let rate_limiter = &mut self.leader.rate_limiter;
        for (what, ms) in rate_limiter.spent(settings, now, user, device, units, inboxes) {
            for of_user in self.leader.delivery.of_user(user) {
                shared.out.tell(*of_user, ToSession::Wait { what, ms });
            }
        }
        for other in self
            .leader
            .delivery
            .of_device(user, device)
            .filter(|it| *it != session && units != 0)
        {
            shared.out.tell(other, ToSession::SpentBefore { units });
        }
    }
}
