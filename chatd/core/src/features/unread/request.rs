//! Serves UNREAD in a session.

use crate::base::level::Feature;
use crate::rpc::cost;
use crate::rpc::request::Read;
use crate::session::exchange::{Exchange, Served};

pub(crate) fn total(ex: &mut Exchange<'_>) -> Served {
    ex.begin(Feature::Lookups)?;
    ex.ask_for(cost::UNREAD, ex.to_inbox(Read::Unread))
}
