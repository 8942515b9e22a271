//! The manifest, which stores a checkpoint of the WAL's control records in two slots.
//!
//! A checkpoint names the first lsn that recovery needs, so earlier files can be reused. Records after the
//! checkpoint take precedence over it. The slots are overwritten alternately, so a crash leaves one of them
//! valid. A read distinguishes a slot that was never written from one that is unreadable.
//!
//! Known limit: a checkpoint is written in one piece, and grows by about 200 bytes per segment.
//!
//! Invariants:
//! - A checkpoint names only files and replicas whose numbers have been given out.
//! - A slot decodes to the checkpoint that was written.

use crate::{
    plant::{Planted, is_planted},
    replicas::{Reader, Replicas},
    storage::{File, Storage},
    wal::frame::FORMAT,
};
use std::{io, sync::Arc};

const MAGIC: &[u8; 4] = b"CMAN";
const HEADER: usize = 32;
/// A header that names more than this is corrupt.
const MAX_PAYLOAD: usize = 256 << 20;
/// The preallocated size of a slot, which lets checkpoints continue on a full disk.
const FIRST_BYTES: usize = 64 << 10;

/// The names of the slots.
pub(crate) const SLOTS: [&str; 2] = ["manifest-0", "manifest-1"];

/// The content of a valid manifest slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// Rises with every checkpoint; its parity is the slot.
    pub(crate) generation: u64,
    /// Control records up to here are contained.
    pub(crate) lsn: u64,
    /// Frames up to here were durable.
    pub(crate) synced_lsn: u64,
    /// The log is needed from here on.
    pub(crate) first_lsn: u64,
    /// The file that holds `first_lsn`, unless none has been written since.
    pub(crate) first_file: u32,
    /// The highest epoch given out.
    pub(crate) epoch: u64,
    /// File numbers below this have been given out.
    pub(crate) next_file: u32,
    /// The random number of this directory's frames.
    pub(crate) log_id: u64,
    /// The state of the replicas as of `lsn`.
    pub(crate) replicas: Replicas,
}

/// The result of reading a manifest slot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    /// Never written.
    Empty,
    /// A valid checkpoint.
    Valid(Box<Checkpoint>),
    /// The slot was written but is not valid.
    Unreadable(String),
    /// The slot has a valid header of a newer format.
    Newer(u16),
}

/// Creates both slots, empty, and makes them durable.
pub(crate) fn create(storage: &dyn Storage) -> io::Result<()> {
    for name in SLOTS {
        let file = open_or_create(storage, name)?;
        if file.len()? < FIRST_BYTES as u64 {
            file.write_at(&vec![0; FIRST_BYTES], 0)?;
        }
        file.sync()?;
    }
    storage.sync_dir("")
}

/// Writes a checkpoint into its slot and syncs it. After an error the other slot
/// is what counts; whether this one was written is not known.
pub(crate) fn write(
    storage: &dyn Storage,
    checkpoint: &Checkpoint,
    plant: Planted,
) -> io::Result<()> {
    check(checkpoint);
    debug_assert_eq!(
        decode(&encode(checkpoint)),
        Slot::Valid(Box::new(checkpoint.clone()))
    );
    let file = open_or_create(storage, slot_of(checkpoint, plant))?;
    file.write_at(&encode(checkpoint), 0)?;
    file.sync()
}

/// Asserts the invariants of a checkpoint that is written.
fn check(it: &Checkpoint) {
    debug_assert!(it.first_file < it.next_file, "{it:?} names an unknown file");
    debug_assert!(
        it.replicas
            .all
            .keys()
            .all(|key| key.replica < it.replicas.next_replica),
        "{it:?} names an unknown replica"
    );
}

fn slot_of(checkpoint: &Checkpoint, plant: Planted) -> &'static str {
    let is_second = checkpoint.generation % 2 == 1 && !is_planted!(plant, ManifestInOneSlot);
    SLOTS[usize::from(is_second)]
}

/// Makes the first checkpoint, or one that was read, durable. It rewrites the slot's bytes unchanged,
/// whatever their format, so a torn write cannot harm it. The other slot is no fallback, because it may
/// name files that have been reused.
pub(crate) fn settle(
    storage: &dyn Storage,
    checkpoint: &Checkpoint,
    plant: Planted,
) -> io::Result<()> {
    let file = open_or_create(storage, slot_of(checkpoint, plant))?;
    let bytes = read_bytes(&*file)?;
    match decode(&bytes) {
        Slot::Valid(found) if found.generation == checkpoint.generation => {
            file.write_at(&bytes, 0)?;
        }
        _ => file.write_at(&encode(checkpoint), 0)?,
    }
    file.sync()
}

fn open_or_create(storage: &dyn Storage, name: &str) -> io::Result<Arc<dyn File>> {
    match storage.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => storage.create(name),
        other => other,
    }
}

/// Reads both slots.
pub(crate) fn read(storage: &dyn Storage) -> io::Result<[Slot; 2]> {
    Ok([read_slot(storage, SLOTS[0])?, read_slot(storage, SLOTS[1])?])
}

fn read_slot(storage: &dyn Storage, name: &str) -> io::Result<Slot> {
    let file = match storage.open(name) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Slot::Empty),
        Err(error) => return Err(error),
    };
    // A block that cannot be read is not an empty slot.
    Ok(read_bytes(&*file).map_or_else(
        |error| Slot::Unreadable(error.to_string()),
        |bytes| decode(&bytes),
    ))
}

fn read_bytes(file: &dyn File) -> io::Result<Vec<u8>> {
    let len = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    let mut bytes = vec![0; len.min(MAX_PAYLOAD + HEADER)];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

fn encode(checkpoint: &Checkpoint) -> Vec<u8> {
    let mut payload = Vec::new();
    for number in [
        checkpoint.lsn,
        checkpoint.synced_lsn,
        checkpoint.first_lsn,
        checkpoint.epoch,
        checkpoint.log_id,
    ] {
        payload.extend_from_slice(&number.to_le_bytes());
    }
    payload.extend_from_slice(&checkpoint.first_file.to_le_bytes());
    payload.extend_from_slice(&checkpoint.next_file.to_le_bytes());
    checkpoint.replicas.encode(&mut payload);
    let len = u32::try_from(payload.len()).expect("far below 4 GiB");
    let mut bytes = Vec::with_capacity(HEADER + payload.len());
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&FORMAT.to_le_bytes());
    bytes.extend_from_slice(&[0; 2]);
    bytes.extend_from_slice(&checkpoint.generation.to_le_bytes());
    bytes.extend_from_slice(&len.to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(&crc32fast::hash(&payload).to_le_bytes());
    let crc = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&crc.to_le_bytes());
    bytes.extend_from_slice(&payload);
    bytes
}

fn decode(bytes: &[u8]) -> Slot {
    if bytes.iter().all(|byte| *byte == 0) {
        return Slot::Empty;
    }
    let Some((header, rest)) = bytes.split_at_checked(HEADER) else {
        return Slot::Unreadable(format!("{} bytes are too few for a header", bytes.len()));
    };
    let crc = u32::from_le_bytes(header[28..32].try_into().expect("four bytes"));
    if &header[..4] != MAGIC || crc32fast::hash(&header[..28]) != crc {
        return Slot::Unreadable("the header's checksum is wrong".to_owned());
    }
    let mut from = Reader(&header[4..28]);
    let read = (|| {
        Some((
            from.u16()?,
            from.u16()?,
            from.u64()?,
            from.u32()?,
            from.u32()?,
            from.u32()?,
        ))
    })();
    let Some((format, _, generation, len, _, payload_crc)) = read else {
        return Slot::Unreadable("the header is short".to_owned());
    };
    if format > FORMAT {
        return Slot::Newer(format);
    }
    let Some(payload) = rest.get(..len as usize) else {
        return Slot::Unreadable(format!(
            "the header announces {len} bytes, but {} follow",
            rest.len()
        ));
    };
    if crc32fast::hash(payload) != payload_crc {
        return Slot::Unreadable("the content's checksum is wrong".to_owned());
    }
    match decode_payload(format, generation, payload) {
        Some(checkpoint) => Slot::Valid(Box::new(checkpoint)),
        None => Slot::Unreadable("the content is not a valid checkpoint".to_owned()),
    }
}

fn decode_payload(format: u16, generation: u64, payload: &[u8]) -> Option<Checkpoint> {
    let mut from = Reader(payload);
    let checkpoint = Checkpoint {
        generation,
        lsn: from.u64()?,
        synced_lsn: from.u64()?,
        first_lsn: from.u64()?,
        epoch: from.u64()?,
        log_id: from.u64()?,
        first_file: from.u32()?,
        next_file: from.u32()?,
        replicas: Replicas::read(&mut from, format)?,
    };
    from.0.is_empty().then_some(checkpoint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        log_index::HardState,
        replicas::{Damage, ReplicaKey, ReplicaState},
        storage::simulated::SimulatedDisk,
    };
    use bytes::Bytes;

    fn checkpoint(generation: u64) -> Checkpoint {
        let mut checkpoint = Checkpoint {
            generation,
            lsn: 40,
            synced_lsn: 39,
            first_lsn: 12,
            first_file: 3,
            epoch: 5,
            next_file: 9,
            log_id: 77,
            replicas: Replicas {
                next_replica: 8,
                ..Replicas::default()
            },
        };
        let state = ReplicaState {
            created_lsn: 2,
            name: Bytes::from_static(b"seven"),
            hard_state: HardState {
                term: 3,
                vote: 4,
                commit: 5,
            },
            compacted: (6, 2),
            flushed: (7, 3),
            segments: [(1, Bytes::from_static(b"meta"))].into(),
            damage: Some(Damage {
                lsn: 9,
                kept_to: 5,
                seen_to: 8,
                reason: "a bit".to_owned(),
            }),
        };
        checkpoint.replicas.all.insert(
            ReplicaKey {
                shard: 1,
                replica: 7,
            },
            state,
        );
        checkpoint
    }

    #[test]
    fn empty_valid_and_unreadable_are_three_answers() {
        let disk = SimulatedDisk::new();
        assert_eq!(read(&disk).unwrap(), [Slot::Empty, Slot::Empty]);
        create(&disk).unwrap();
        write(&disk, &checkpoint(2), Planted::default()).unwrap();
        assert_eq!(
            read(&disk).unwrap(),
            [Slot::Valid(Box::new(checkpoint(2))), Slot::Empty]
        );
        write(&disk, &checkpoint(3), Planted::default()).unwrap();
        disk.flip(SLOTS[0], 40, 1).unwrap();
        let [first, second] = read(&disk).unwrap();
        assert!(matches!(first, Slot::Unreadable(_)));
        assert_eq!(second, Slot::Valid(Box::new(checkpoint(3))));
    }

    /// Written by a build that knew format 1 only.
    #[test]
    fn a_checkpoint_of_format_1_is_read_for_ever_and_settled_as_it_stands() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/samples/manifest-v1");
        let bytes = std::fs::read(path).unwrap();
        let mut nameless = checkpoint(2);
        for state in nameless.replicas.all.values_mut() {
            state.name = Bytes::new();
        }
        assert_eq!(decode(&bytes), Slot::Valid(Box::new(nameless.clone())));
        let disk = SimulatedDisk::new();
        create(&disk).unwrap();
        disk.overwrite(SLOTS[0], 0, &bytes).unwrap();
        settle(&disk, &nameless, Planted::default()).unwrap();
        assert_eq!(disk.bytes(SLOTS[0]).unwrap()[..bytes.len()], bytes);
        // The next one has this version's format, and its own slot.
        write(&disk, &checkpoint(3), Planted::default()).unwrap();
        let slots = read(&disk).unwrap();
        assert_eq!(
            slots,
            [nameless, checkpoint(3)].map(|of| Slot::Valid(Box::new(of)))
        );
    }

    #[test]
    fn every_flipped_bit_of_a_slot_makes_it_unreadable() {
        let bytes = encode(&checkpoint(2));
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(decode(&bytes), Slot::Unreadable(_)), "bit {bit}");
        }
        for len in 1..bytes.len() {
            assert!(
                matches!(decode(&bytes[..len]), Slot::Unreadable(_)),
                "length {len}"
            );
        }
    }
}
