/** Writes Opus packets as a mono Ogg Opus file (RFC 3533 and RFC 7845). Browsers have no such writer for WebCodecs. */

import { PACKET_MS, SAMPLE_RATE } from "./grants.js";

/** The delay of libopus at 48 kHz, in samples, which a player skips. */
const PRE_SKIP = 312;
/** A page has at most 255 segments of 255 bytes, and an Opus packet of 20 ms needs at most six. */
const PAGE_PACKETS = 40;
const HEADER_BYTES = 27;
const FIRST_PAGE = 2;
const LAST_PAGE = 4;

/** The packets must last 20 ms each. */
export function toOggOpus(packets: readonly Uint8Array[]): Blob {
  const head = new Uint8Array(19);
  head.set(new TextEncoder().encode("OpusHead\x01\x01"));
  new DataView(head.buffer).setUint16(10, PRE_SKIP, true);
  new DataView(head.buffer).setUint32(12, SAMPLE_RATE, true);
  const tags = new TextEncoder().encode("OpusTags\x05\0\0\0chatd\0\0\0\0");
  const pages = [page([head], 0, 0, FIRST_PAGE), page([tags], 1, 0, 0)];
  for (let at = 0; at < packets.length; at += PAGE_PACKETS) {
    const end = Math.min(at + PAGE_PACKETS, packets.length);
    const samples = (end * PACKET_MS * SAMPLE_RATE) / 1000;
    pages.push(page(packets.slice(at, end), pages.length, samples, end === packets.length ? LAST_PAGE : 0));
  }
  return new Blob(pages, { type: "audio/ogg" });
}

function page(packets: readonly Uint8Array[], number: number, samples: number, flags: number): Uint8Array<ArrayBuffer> {
  const segments = packets.flatMap(({ length }) => [
    ...Array<number>(Math.floor(length / 255)).fill(255),
    length % 255,
  ]);
  const bytes = Uint8Array.from([...new Uint8Array(HEADER_BYTES), ...segments, ...packets.flatMap((it) => [...it])]);
  const view = new DataView(bytes.buffer);
  bytes.set(new TextEncoder().encode("OggS"));
  view.setUint8(5, flags);
  view.setBigUint64(6, BigInt(samples), true);
  view.setUint32(14, 1, true);
  view.setUint32(18, number, true);
  view.setUint8(26, segments.length);
  view.setInt32(22, checksum(bytes), true);
  return bytes;
}

/** The CRC-32 of Ogg, which is not reflected and has no initial or final inversion. */
function checksum(bytes: Uint8Array): number {
  let sum = 0;
  for (const byte of bytes) {
    sum ^= byte << 24;
    for (let bit = 0; bit < 8; bit++) sum = (sum << 1) ^ (sum < 0 ? 0x04c11db7 : 0);
  }
  return sum;
}
