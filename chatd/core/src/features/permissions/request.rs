//! Serves PERMISSIONS in a session. GROUP_CONFIGURE and GROUP_JOIN are changes of a group.

use crate::base::level::Feature;
use crate::rpc::cost;
use crate::rpc::request::Read;
use crate::schema::settings::subscription::Subscription;
use crate::session::exchange::{Exchange, Served};

/// Serves PERMISSIONS.
pub(crate) fn of_app(ex: &mut Exchange<'_>) -> Served {
    ex.begin(Feature::Permissions)?;
    let app = Subscription::hash_of(&ex.identity().app);
    ex.ask_for(cost::READ, ex.to_inbox(Read::Permissions { app }))
}
