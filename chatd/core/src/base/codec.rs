//! The binary codec for messages between nodes, with macros that derive it for structs and enums.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

/// A value with a binary encoding between nodes.
pub(crate) trait Codec: Sized {
    /// Appends the encoding.
    fn put(&self, out: &mut BytesMut);

    /// Decodes a value, or returns `None` if the bytes are malformed.
    fn take(from: &mut Bytes) -> Option<Self>;
}

macro_rules! numbers {
    ($($number:ty, $put:ident, $take:ident;)*) => {
        $(impl Codec for $number {
            fn put(&self, out: &mut BytesMut) {
                out.$put(*self);
            }

            fn take(from: &mut Bytes) -> Option<Self> {
                from.$take().ok()
            }
        })*
    };
}

numbers! {
    u8, put_u8, try_get_u8;
    u16, put_u16_le, try_get_u16_le;
    u32, put_u32_le, try_get_u32_le;
    u64, put_u64_le, try_get_u64_le;
    i64, put_i64_le, try_get_i64_le;
}

impl Codec for bool {
    fn put(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(*self));
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        match u8::take(from)? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }
}

/// Encoded as a length followed by the bytes. Decoding copies them.
impl Codec for Bytes {
    fn put(&self, out: &mut BytesMut) {
        put_length(self.len(), out);
        out.put_slice(self);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let length = u32::take(from)? as usize;
        // A slice would pin the whole receive buffer for as long as it waits in a log or for a client.
        let own = Self::copy_from_slice(from.get(..length)?);
        from.advance(length);
        Some(own)
    }
}

impl Codec for String {
    fn put(&self, out: &mut BytesMut) {
        put_length(self.len(), out);
        out.put_slice(self.as_bytes());
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        Self::from_utf8(<Bytes as Codec>::take(from)?.into()).ok()
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn put(&self, out: &mut BytesMut) {
        put_length(self.len(), out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let length = u32::take(from)? as usize;
        // A declared length cannot reserve more memory than the frame has bytes.
        let most = from.len() / size_of::<T>().max(1);
        let mut items = Self::with_capacity(length.min(most));
        for _ in 0..length {
            items.push(T::take(from)?);
        }
        Some(items)
    }
}

impl<T: Codec> Codec for Option<T> {
    fn put(&self, out: &mut BytesMut) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        if bool::take(from)? {
            T::take(from).map(Some)
        } else {
            Some(None)
        }
    }
}

impl<T: Codec> Codec for Box<T> {
    fn put(&self, out: &mut BytesMut) {
        (**self).put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        T::take(from).map(Self::new)
    }
}

impl<T: Codec> Codec for std::sync::Arc<T> {
    fn put(&self, out: &mut BytesMut) {
        (**self).put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        T::take(from).map(Self::new)
    }
}

pub(crate) fn put_length(length: usize, out: &mut BytesMut) {
    out.put_u32_le(u32::try_from(length).expect("below 4 GiB"));
}

/// Encodes structs as their fields in the order listed.
macro_rules! codec_struct {
    ($($name:path { $($field:tt),* $(,)? })*) => {
        $(impl $crate::base::codec::Codec for $name {
            fn put(&self, out: &mut bytes::BytesMut) {
                $($crate::base::codec::Codec::put(&self.$field, out);)*
            }

            fn take(from: &mut bytes::Bytes) -> Option<Self> {
                Some(Self { $($field: $crate::base::codec::Codec::take(from)?,)* })
            }
        })*
    };
}

/// Encodes an enum as the number of its variant, followed by the fields.
macro_rules! codec_enum {
    ($name:path {
        $($number:literal = $variant:ident $({ $($field:ident),* })? $(( $($inner:ident),* ))?,)*
    }) => {
        impl $crate::base::codec::Codec for $name {
            fn put(&self, out: &mut bytes::BytesMut) {
                match self {
                    $(Self::$variant $({ $($field),* })? $(( $($inner),* ))? => {
                        bytes::BufMut::put_u8(out, $number);
                        $($($crate::base::codec::Codec::put($field, out);)*)?
                        $($($crate::base::codec::Codec::put($inner, out);)*)?
                    })*
                }
            }

            fn take(from: &mut bytes::Bytes) -> Option<Self> {
                match u8::take(from)? {
                    $($number => {
                        $($(let $field = $crate::base::codec::Codec::take(from)?;)*)?
                        $($(let $inner = $crate::base::codec::Codec::take(from)?;)*)?
                        Some(Self::$variant $({ $($field),* })? $(( $($inner),* ))?)
                    })*
                    _ => None,
                }
            }
        }
    };
}

/// Encodes protobuf messages with a length prefix.
macro_rules! codec_protobuf {
    ($($name:ty),* $(,)?) => {
        $(impl $crate::base::codec::Codec for $name {
            fn put(&self, out: &mut bytes::BytesMut) {
                $crate::base::codec::put_length(prost::Message::encoded_len(self), out);
                prost::Message::encode(self, out).expect("a buffer that grows");
            }

            fn take(from: &mut bytes::Bytes) -> Option<Self> {
                let length = <u32 as $crate::base::codec::Codec>::take(from)? as usize;
                let value = prost::Message::decode(from.get(..length)?).ok();
                bytes::Buf::advance(from, length);
                value
            }
        })*
    };
}

pub(crate) use {codec_enum, codec_protobuf, codec_struct};
