//! The whole crate for the protocol of release 0.1.4. These types never change.

pub use crate::{
    body, capability::latest as capability, codec::latest as codec, error::latest as error, event,
    frame::latest as frame, ids, limits, media, overlay::latest as overlay, search,
};
