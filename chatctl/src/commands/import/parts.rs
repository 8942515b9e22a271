//! Reads a file of JSON objects in parts, so that a list of any length takes no more memory than its largest element.
//!
//! The objects follow each other, or are the elements of one array. A part is one of their fields, or one element
//! of a field that is a list.

use std::{
    cell::Cell,
    fmt,
    io::{self, Read},
};

use serde::{
    Deserializer,
    de::{self, DeserializeOwned, DeserializeSeed, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    export::replace_lone_surrogates,
    plan::Plan,
    record::{Place, cause},
};
use crate::failure::Failure;

/// The largest part. It holds a channel with the most members, each with a profile.
const MAX_PART_BYTES: usize = 64 << 20;

pub(super) struct Part {
    /// The name of the field.
    pub(super) key: String,
    pub(super) place: Place,
    json: String,
}

impl Part {
    /// Parses the part. If it is malformed, this names it and returns `None`.
    pub(super) fn parse<T: DeserializeOwned>(
        &self,
        plan: &mut Plan<'_>,
    ) -> Result<Option<T>, Failure> {
        let mut parser = serde_json::Deserializer::from_str(&self.json);
        match serde_path_to_error::deserialize(&mut parser) {
            Ok(value) => Ok(Some(value)),
            Err(error) => {
                let cause = match error.path().iter().next() {
                    Some(_) => format!("`{}`: {}", error.path(), cause(error.inner())),
                    None => cause(error.inner()),
                };
                plan.malformed(&self.place, &cause).map(|()| None)
            }
        }
    }
}

/// Takes the parts of one file.
pub(super) trait Reader {
    /// Whether each element of this field is a part.
    fn is_list(&self, key: &str) -> bool;

    fn take(&mut self, part: Part, plan: &mut Plan<'_>) -> Result<(), Failure>;

    /// Follows the last part of an object that has begun at `place`.
    fn end_object(&mut self, place: &Place, plan: &mut Plan<'_>) -> Result<(), Failure>;
}

/// Gives every part to the reader. Invalid JSON is named as malformed, and ends the file.
pub(super) fn read(
    input: impl Read,
    file: &str,
    reader: &mut dyn Reader,
    plan: &mut Plan<'_>,
) -> Result<(), Failure> {
    let position = Position::default();
    let mut parser = serde_json::Deserializer::from_reader(Counting {
        input: io::BufReader::with_capacity(64 << 10, input),
        position: &position,
    });
    let mut scan = Scan {
        file,
        position: &position,
        reader,
        plan,
        failure: None,
    };
    // `end` succeeds once only white space is left, and otherwise consumes nothing else.
    let error = loop {
        match parser.end() {
            Ok(()) => return Ok(()),
            Err(error) if error.is_io() => break error,
            Err(_) => {}
        }
        if let Err(error) = parser.deserialize_any(Objects(&mut scan)) {
            break error;
        }
    };
    match scan.failure.take() {
        Some(failure) => Err(failure),
        None => {
            let place = scan.place(0);
            scan.plan.malformed(&place, &cause(&error))
        }
    }
}

/// How far the parser has read.
#[derive(Default)]
struct Position {
    line_breaks: Cell<usize>,
    part_bytes: Cell<usize>,
}

/// Keeps the position exact, because the parser asks for one byte at a time.
struct Counting<'a, R> {
    input: R,
    position: &'a Position,
}

impl<R: Read> Read for Counting<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let breaks = buffer[..count].iter().filter(|it| **it == b'\n').count();
        self.position.line_breaks.update(|it| it + breaks);
        self.position.part_bytes.update(|it| it + count);
        if self.position.part_bytes.get() > MAX_PART_BYTES {
            return Err(io::Error::other("a record can have at most 64 MiB"));
        }
        Ok(count)
    }
}

struct Scan<'a, 'p> {
    file: &'a str,
    position: &'a Position,
    reader: &'a mut dyn Reader,
    plan: &'a mut Plan<'p>,
    /// Why the reader has stopped the parser.
    failure: Option<Failure>,
}

impl Scan<'_, '_> {
    fn place(&self, lines_back: usize) -> Place {
        Place {
            file: self.file.to_owned(),
            line: self.position.line_breaks.get() + 1 - lines_back,
        }
    }

    fn stop_on<E: de::Error>(&mut self, result: Result<(), Failure>) -> Result<(), E> {
        result.map_err(|failure| {
            self.failure = Some(failure);
            E::custom("the reader has failed")
        })
    }

    fn give<E: de::Error>(&mut self, key: &str, value: &RawValue) -> Result<(), E> {
        self.position.part_bytes.set(0);
        let mut part = Part {
            key: key.to_owned(),
            place: self.place(value.get().matches('\n').count()),
            json: value.get().to_owned(),
        };
        let broken = replace_lone_surrogates(&mut part.json);
        self.plan.counts.leave_out("broken characters", broken);
        let taken = self.reader.take(part, self.plan);
        self.stop_on(taken)
    }
}

/// An object, or an array of objects.
struct Objects<'s, 'a, 'p>(&'s mut Scan<'a, 'p>);

impl<'de> DeserializeSeed<'de> for Objects<'_, '_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Objects<'_, '_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut objects: A) -> Result<(), A::Error> {
        while objects.next_element_seed(Objects(self.0))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let (start, scan) = (self.0.place(0), self.0);
        while let Some(key) = fields.next_key::<String>()? {
            if scan.reader.is_list(&key) {
                fields.next_value_seed(List { scan, key: &key })?;
            } else {
                scan.give(&key, &fields.next_value::<Box<RawValue>>()?)?;
            }
        }
        let ended = scan.reader.end_object(&start, scan.plan);
        scan.stop_on(ended)
    }
}

/// An array of parts, or null.
struct List<'s, 'a, 'p> {
    scan: &'s mut Scan<'a, 'p>,
    key: &'s str,
}

impl<'de> DeserializeSeed<'de> for List<'_, '_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for List<'_, '_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an array in `{}`", self.key)
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element::<Box<RawValue>>()? {
            self.scan.give(self.key, &element)?;
        }
        Ok(())
    }
}
