//! Serves UNREAD in a session.

use crate::{
    cost,
    level::Feature,
    request::Read,
    session::exchange::{Exchange, Served},
};

pub(crate) fn total(ex: &mut Exchange<'_>) -> Served {
    ex.begin(Feature::Lookups)?;
    ex.ask_for(cost::UNREAD, ex.to_inbox(Read::Unread))
}
