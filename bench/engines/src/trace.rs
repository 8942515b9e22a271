//! The file of recorded operations. Each record has its length, its shard, its kind and its arguments.

use std::io::{self, Read};

use bytes::{Buf as _, BufMut as _, Bytes};
use chat_node::observer::Access;
use chatd_core::replication::store::{
    BodyRef, Direction, Key, LogEntry, MergePlan, Range, RunId, Value, Write,
};

/// An [`Access`] that owns its arguments.
#[derive(Debug)]
pub(crate) enum Operation {
    Append(Vec<LogEntry>),
    Apply(u64, Vec<Write>),
    Freeze(u64),
    Merge(MergePlan),
    Get(Vec<Key>),
    Range(Range),
    Count(Vec<(Key, Key)>),
    Groups(u64, Vec<u8>, Option<(u64, u64)>, usize),
}

/// A value that can be part of a record. Decoding panics on a trace that this build has not written.
trait Field: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn take(input: &mut Bytes) -> Self;
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Field for $number {
            fn put(&self, out: &mut Vec<u8>) {
                out.put_slice(&self.to_le_bytes());
            }

            fn take(input: &mut Bytes) -> Self {
                let mut bytes = [0; size_of::<Self>()];
                input.copy_to_slice(&mut bytes);
                Self::from_le_bytes(bytes)
            }
        }
    )*};
}

macro_rules! structs {
    ($($name:ident { $($field:ident),* })*) => {$(
        impl Field for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $(self.$field.put(out);)*
            }

            fn take(input: &mut Bytes) -> Self {
                Self { $($field: Field::take(input)),* }
            }
        }
    )*};
}

numbers!(u8, u16, u32, u64, usize);
structs! {
    LogEntry { position, term, kind, payload }
    Write { key, value }
    Value { header, body }
    BodyRef { position, offset, len, group, order }
    MergePlan { inputs, expire_ids_before_ms }
    RunId { position, level }
    Range { from, to, direction, limit, body_bytes }
}

fn put_all<T: Field>(values: &[T], out: &mut Vec<u8>) {
    u32::try_from(values.len())
        .expect("a record is small")
        .put(out);
    values.iter().for_each(|value| value.put(out));
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_all(self, out);
    }

    fn take(input: &mut Bytes) -> Self {
        (0..u32::take(input)).map(|_| T::take(input)).collect()
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.is_some().into());
        self.iter().for_each(|value| value.put(out));
    }

    fn take(input: &mut Bytes) -> Self {
        (u8::take(input) == 1).then(|| T::take(input))
    }
}

impl<T: Field> Field for (T, T) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(input: &mut Bytes) -> Self {
        (T::take(input), T::take(input))
    }
}

impl Field for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        put_all(self, out);
    }

    /// A copy, because a memtable must not keep the whole record alive.
    fn take(input: &mut Bytes) -> Self {
        let len = u32::take(input) as usize;
        Self::copy_from_slice(&input.split_to(len))
    }
}

impl Field for Key {
    fn put(&self, out: &mut Vec<u8>) {
        self.inbox.put(out);
        self.family.put(out);
        put_all(self.sub(), out);
    }

    fn take(input: &mut Bytes) -> Self {
        let (inbox, family, len) = (u64::take(input), u8::take(input), u32::take(input));
        Self::new(inbox, family, &input.split_to(len as usize))
    }
}

impl Field for Direction {
    fn put(&self, out: &mut Vec<u8>) {
        out.push((*self == Self::Falling).into());
    }

    fn take(input: &mut Bytes) -> Self {
        [Self::Rising, Self::Falling][usize::from(u8::take(input))]
    }
}

/// The record of one operation.
#[must_use]
pub fn encode(shard: u16, access: Access<'_>) -> Vec<u8> {
    let mut record = Vec::with_capacity(256);
    let out = &mut record;
    out.put_bytes(0, size_of::<usize>());
    shard.put(out);
    match access {
        Access::Append(entries) => {
            out.push(0);
            put_all(entries, out);
        }
        Access::Apply(position, writes) => {
            out.push(1);
            position.put(out);
            put_all(writes, out);
        }
        Access::Freeze(position) => {
            out.push(2);
            position.put(out);
        }
        Access::Merge(plan) => {
            out.push(3);
            plan.put(out);
        }
        Access::Get(keys) => {
            out.push(4);
            put_all(keys, out);
        }
        Access::Range(range) => {
            out.push(5);
            range.put(out);
        }
        Access::Count(ranges) => {
            out.push(6);
            put_all(ranges, out);
        }
        Access::Groups(inbox, families, before, limit) => {
            out.push(7);
            inbox.put(out);
            put_all(families, out);
            before.put(out);
            limit.put(out);
        }
    }
    let len = record.len().to_le_bytes();
    record[..len.len()].copy_from_slice(&len);
    record
}

/// Reads the next record, and adds its length to `offset`.
pub(crate) fn read(trace: &mut impl Read, offset: &mut u64) -> io::Result<(u16, Operation)> {
    let mut len = [0; size_of::<usize>()];
    trace.read_exact(&mut len)?;
    let mut record = vec![0; usize::from_le_bytes(len) - len.len()];
    trace.read_exact(&mut record)?;
    *offset += (len.len() + record.len()) as u64;
    let input = &mut Bytes::from(record);
    let shard = u16::take(input);
    let operation = match u8::take(input) {
        0 => Operation::Append(Field::take(input)),
        1 => Operation::Apply(Field::take(input), Field::take(input)),
        2 => Operation::Freeze(Field::take(input)),
        3 => Operation::Merge(Field::take(input)),
        4 => Operation::Get(Field::take(input)),
        5 => Operation::Range(Field::take(input)),
        6 => Operation::Count(Field::take(input)),
        7 => Operation::Groups(
            Field::take(input),
            Field::take(input),
            Field::take(input),
            Field::take(input),
        ),
        _ => return Err(io::Error::other("the trace is from another build")),
    };
    Ok((shard, operation))
}
