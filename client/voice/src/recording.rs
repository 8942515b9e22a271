//! Converts between Opus packets and Ogg Opus files (RFC 7845).

use std::io::Cursor;

use bytes::Bytes;
use ogg::{PacketReader, PacketWriteEndInfo, PacketWriter};

use crate::{PACKET_MS, PACKET_SAMPLES, SAMPLE_RATE, packet};

/// The delay of libopus at 48 kHz, in samples, which a player skips.
const PRE_SKIP: u16 = 312;
/// Packets in a page, which is one second.
const PAGE_PACKETS: usize = 50;
/// The number of the file's only stream.
const SERIAL: u32 = 1;

/// Why a file cannot be sent as push-to-talk audio.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The container is wrong, truncated or corrupt.
    #[error("it is not a whole Ogg file ({0})")]
    Container(#[from] ogg::OggReadError),
    /// The stream has another codec.
    #[error("it is not an Ogg Opus file")]
    NotOpus,
    /// The file has surround sound or several streams.
    #[error("it has more than one stream or more than two channels")]
    Layout,
    /// A packet does not last 20 ms.
    #[error("its packet {0} does not last {PACKET_MS} ms")]
    PacketDuration(usize),
    /// The file has only headers.
    #[error("it has no audio")]
    Empty,
}

/// Audio as Opus packets of 20 ms each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    /// The packets in order, without gaps.
    pub packets: Vec<Bytes>,
}

impl Recording {
    /// Parses an Ogg Opus file. Its tags and its output gain are dropped.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn from_ogg(file: &[u8]) -> Result<Self, FileError> {
        Ok(Self::from_ogg_with_gain(file)?.0)
    }

    /// Like [`Self::from_ogg`], and also returns the gain that a player applies, in 1/256 dB.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn from_ogg_with_gain(file: &[u8]) -> Result<(Self, i16), FileError> {
        if !file.starts_with(b"OggS") {
            return Err(FileError::NotOpus);
        }
        let mut reader = PacketReader::new(Cursor::new(file));
        let head = reader.read_packet_expected()?;
        if !head.data.starts_with(b"OpusHead") {
            return Err(FileError::NotOpus);
        }
        // The channel mapping family 0 is mono or stereo.
        let Some(&[low, high, 0]) = head.data.get(16..19) else {
            return Err(FileError::Layout);
        };
        if !reader.read_packet_expected()?.data.starts_with(b"OpusTags") {
            return Err(FileError::NotOpus);
        }
        let mut packets = Vec::new();
        while let Some(next) = reader.read_packet()? {
            if next.stream_serial() != head.stream_serial() {
                return Err(FileError::Layout);
            }
            match packet::samples(&next.data) {
                Some(PACKET_SAMPLES) => packets.push(next.data.into()),
                // An encoder may shorten the last packet. Less than 20 ms is lost with it.
                Some(..PACKET_SAMPLES) if next.last_in_stream() => {}
                _ => return Err(FileError::PacketDuration(packets.len() + 1)),
            }
        }
        if packets.is_empty() {
            return Err(FileError::Empty);
        }
        Ok((Self { packets }, i16::from_le_bytes([low, high])))
    }

    /// Builds a mono Ogg Opus file. A player mixes stereo packets down.
    #[must_use]
    pub fn to_ogg(&self) -> Vec<u8> {
        self.to_ogg_with_gain(0)
    }

    /// Like [`Self::to_ogg`], with a gain that a player applies, in 1/256 dB.
    #[must_use]
    pub fn to_ogg_with_gain(&self, gain: i16) -> Vec<u8> {
        let head = [
            &b"OpusHead\x01\x01"[..],
            &PRE_SKIP.to_le_bytes(),
            &SAMPLE_RATE.to_le_bytes(),
            &gain.to_le_bytes(),
            &[0],
        ];
        let mut writer = PacketWriter::new(Vec::new());
        let mut write = |data: Vec<u8>, end, samples: usize| {
            let written = writer.write_packet(data, SERIAL, end, samples as u64);
            written.expect("writing to memory cannot fail");
        };
        write(head.concat(), PacketWriteEndInfo::EndPage, 0);
        let tags = b"OpusTags\x05\0\0\0chatd\0\0\0\0";
        write(tags.to_vec(), PacketWriteEndInfo::EndPage, 0);
        for (count, packet) in (1..).zip(&self.packets) {
            let end = if count == self.packets.len() {
                PacketWriteEndInfo::EndStream
            } else if count % PAGE_PACKETS == 0 {
                PacketWriteEndInfo::EndPage
            } else {
                PacketWriteEndInfo::NormalPacket
            };
            write(packet.to_vec(), end, count * PACKET_SAMPLES);
        }
        writer.into_inner()
    }

    /// How long it plays.
    #[must_use]
    pub fn duration_ms(&self) -> u32 {
        let packets = u32::try_from(self.packets.len()).unwrap_or(u32::MAX);
        packets.saturating_mul(PACKET_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recording(header: u8) -> Recording {
        let packet = |number: u8| [vec![header], vec![number; usize::from(number) * 3]].concat();
        let packets = (0..120).map(|number| packet(number).into()).collect();
        Recording { packets }
    }

    #[test]
    fn a_file_has_the_packets_that_were_written() {
        let written = recording(0xf8);
        assert_eq!(Recording::from_ogg(&written.to_ogg()).unwrap(), written);
        assert_eq!(written.duration_ms(), 2_400);
    }

    #[test]
    fn other_files_are_refused_with_the_cause() {
        let error = |file: &[u8]| Recording::from_ogg(file).unwrap_err();
        let whole = recording(0xf8).to_ogg();
        assert!(matches!(error(b"RIFF....WAVE"), FileError::NotOpus));
        assert!(matches!(
            error(&whole[..whole.len() - 9]),
            FileError::Container(_)
        ));
        assert!(matches!(
            error(&Recording::default().to_ogg()),
            FileError::Empty
        ));
        let ten_ms = recording(0xf0).to_ogg();
        assert!(matches!(error(&ten_ms), FileError::PacketDuration(1)));
    }
}
