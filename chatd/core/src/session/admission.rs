//! Checks a client's request against the limits on rate and requests in flight, and charges or refuses it.

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::Body,
    ids::ClientId,
};

use super::interface::Output;
use super::order::MAX_OWED;
use super::state::Authenticated;
use super::state::Session;
use super::work::Work;
use crate::base::time::Now;

impl Session {
    pub(crate) fn check_req(&self, req: u32) -> Result<(), Refusal> {
        let busy = |work: &Work| work.in_flight.contains_key(&req);
        if req == 0 {
            Err(Refusal::new(
                Code::InvalidArgument,
                "`req` is missing: number your requests from 1",
            ))
        } else if self.work.as_deref().is_some_and(busy) {
            Err(Refusal::new(
                Code::InvalidArgument,
                format!("request {req} still waits for its answer: choose another number"),
            ))
        } else {
            Ok(())
        }
    }

    /// Checks the limit on requests in flight.
    pub(crate) fn check_in_flight_limit(&self) -> Result<(), Refusal> {
        let limit = self.settings.limits.in_flight;
        let waiting = self.work.as_ref().map_or(0, |work| work.in_flight.len());
        if waiting >= limit as usize {
            return Err(Refusal::new(
                Code::Overloaded,
                format!("{limit} requests are in flight, which is the limit: wait for an answer"),
            ));
        }
        Ok(())
    }

    /// Checks the rate limits.
    pub(crate) fn passes(&mut self, now: Now) -> Result<(), Refusal> {
        self.rate_limiter.passes(&self.settings.limits, now)?;
        let of_app =
            |identity: &Authenticated| self.settings.apps.passes(&identity.app, now.mono_ms);
        self.identity.as_deref().map_or(Ok(()), of_app)
    }

    /// Checks whether a request may name a user who might have no inbox yet.
    pub(crate) fn check_new_inbox_limit(&self, now: Now, new: bool) -> Result<(), Refusal> {
        if new {
            return self.rate_limiter.check_new_inbox_limit(now);
        }
        Ok(())
    }

    pub(crate) fn spend(&mut self, now: Now, units: u32) {
        self.settle_units(now, 0, units);
    }

    /// Settles the difference between a request's charge and its cost with the device, the user and the
    /// app.
    pub(super) fn settle_units(&mut self, now: Now, charged: u32, cost: u32) {
        self.rate_limiter
            .settle(&self.settings.limits, now, charged, cost);
        if let Some(identity) = &self.identity {
            identity.usage.settle(charged, cost);
            let apps = &self.settings.apps;
            apps.settle(&identity.app, now.mono_ms, charged, cost);
        }
    }

    pub(crate) fn refuse(&self, req: u32, refusal: Refusal, out: &mut Vec<Output>) {
        self.identity.iter().for_each(|it| it.usage.count_refusal());
        self.write_frame(&refusal.to_frame(req), false, out);
    }

    pub(crate) fn refuse_send(
        &mut self,
        req: u32,
        id: Option<ClientId>,
        refusal: &Refusal,
        out: &mut Vec<Output>,
    ) {
        self.identity.iter().for_each(|it| it.usage.count_refusal());
        let mut frame = refusal.to_frame(req);
        if let (Some(Body::Error(error)), Some(id)) = (&mut frame.body, id) {
            error.client_msg_id = Bytes::copy_from_slice(&id.0);
        }
        self.write_frame(&frame, false, out);
        let most = MAX_OWED.max(self.settings.limits.in_flight as usize);
        if self
            .work
            .as_ref()
            .is_some_and(|work| work.lanes.owe_more_than(most))
        {
            let many = format!(
                "{most} messages were refused and have not been retried: connect again, and resend all that were not accepted"
            );
            self.end(Refusal::new(Code::Overloaded, many), out);
        }
        self.tidy();
    }
}
