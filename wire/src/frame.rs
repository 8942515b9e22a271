//! A session's frames, generated from `frozen/chat.proto`. These types never change.

#![allow(missing_docs, reason = "the schema documents them")]
#![allow(
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    unreachable_pub,
    unused_qualifications,
    reason = "generated"
)]

/// Converts between two forms of a message. The older form drops the fields and variants that it lacks.
macro_rules! conversions {
    ($older:ty, $newer:ty) => {
        impl From<$older> for $newer {
            fn from(message: $older) -> Self {
                $crate::frame::recode(&message)
            }
        }

        impl From<$newer> for $older {
            fn from(message: $newer) -> Self {
                $crate::frame::recode(&message)
            }
        }
    };
}

fn recode<T: prost::Message + Default>(message: &impl prost::Message) -> T {
    let bytes = bytes::Bytes::from(message.encode_to_vec());
    T::decode(bytes).expect("a newer schema only adds to an older one")
}

include!(concat!(env!("OUT_DIR"), "/stable/chat.v1.rs"));
include!(concat!(env!("OUT_DIR"), "/stable/chat.v1.serde.rs"));
include!(concat!(env!("OUT_DIR"), "/stable/reuse.rs"));

pub use self::frame::Body;

/// The frozen schema as a serialized `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/stable/descriptors"));

/// The frames of `frozen/latest/chat.proto`.
#[doc(hidden)]
pub mod latest {
    include!(concat!(env!("OUT_DIR"), "/latest/chat.v1.rs"));
    include!(concat!(env!("OUT_DIR"), "/latest/chat.v1.serde.rs"));
    include!(concat!(env!("OUT_DIR"), "/latest/reuse.rs"));

    pub use self::frame::Body;

    /// The frozen schema as a serialized `FileDescriptorSet`.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/latest/descriptors"));
}
