//! Validates and charges a client's media requests, and hands them to the daemon, which has the store.

use chat_proto::{
    capability::Capability,
    error::{Code, Refusal},
    frame::{self, Body},
    limits::CUSTOM_TYPE_BYTES,
    media::NAME_BYTES,
};

use crate::base::level::Feature;
use crate::rpc::cost;
use crate::session::check;
use crate::session::exchange::{Exchange, Served};
use crate::session::interface::Output;
use crate::session::work::{Pending, Waiting};

/// The cost of a request in plain SENDs. It covers a read, a commit and calls to the store.
const SENDS: u32 = 4;

fn check_create(create: &frame::MediaCreate) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(Code::InvalidArgument, message));
    if create.id == 0 {
        return invalid("`id` is missing: choose a random number for each upload".into());
    }
    check::plain_text("mimeType", &create.mime_type, CUSTOM_TYPE_BYTES)?;
    check::plain_text("name", &create.name, NAME_BYTES)
}

/// Serves MEDIA_CREATE, MEDIA_FINISH, MEDIA_DELETE or MEDIA_LIST.
pub(crate) fn serve(ex: &mut Exchange<'_>, body: Body) -> Served {
    ex.begin(Feature::Media)?;
    let mut offered = ex.session.settings.capabilities.iter();
    if !offered.any(|name| name == Capability::Media.name()) {
        let off = "this server stores no files: its operator must set media.url, which a cluster \
                   needs, and leave media.enabled on";
        return Err(Refusal::new(Code::Unsupported, off));
    }
    if let Body::MediaCreate(create) = &body {
        check_create(create)?;
    }
    ex.admit()?;
    ex.start(Pending::new(SENDS * cost::send(0), Waiting::Other));
    let (req, body) = (ex.req, Box::new(body));
    ex.out.push(Output::Media { req, body });
    Ok(())
}
