/** Prepares a picture for sending: removes its metadata without encoding it again, and makes a thumbnail. */

import { ErrorCode, refuse } from "../errors.js";
import type { MediaContent } from "../types.js";
import { stripHeif } from "./heif.js";

/** The longer side of a thumbnail. A picture that is no larger gets none. */
const THUMBNAIL_PIXELS = 480;
/** The largest picture that is read into memory. */
const MAX_BYTES = 256 * 2 ** 20;
const ORIENTATION_TAG = 0x0112;
/** JPEG requires this before EXIF data, and some programs also write it in the other formats. */
const EXIF_PREFIX = "Exif\0\0";
/** The flags by which a WebP file announces its metadata. */
const EXIF_FLAG = 0x08;
const XMP_FLAG = 0x04;

type Bytes = Uint8Array<ArrayBuffer>;

export interface Picture {
  readonly blob: Blob;
  readonly dimensions?: MediaContent["dimensions"];
  readonly thumbnail?: Blob;
}

/** A file of another format is returned unchanged. Only browsers can make a thumbnail. */
export async function preparePicture(file: Blob): Promise<Picture> {
  if (!(file instanceof Blob)) refuse(ErrorCode.INVALID_ARGUMENT, "the file must be a Blob or a File");
  const start = text(new Uint8Array(await file.slice(0, 12).arrayBuffer()), 0, 12);
  const format = FORMATS.find(({ matches }) => matches(start));
  if (!format) return { blob: file };
  let blob: Blob;
  try {
    if (file.size > MAX_BYTES) throw new RangeError();
    blob = new Blob(format.strip(new Uint8Array(await file.arrayBuffer())), { type: format.type });
  } catch {
    refuse(ErrorCode.INVALID_ARGUMENT, "the picture is malformed or too large, so its metadata cannot be removed");
  }
  return { blob, ...(await measure(blob).catch(() => undefined)) };
}

async function measure(blob: Blob): Promise<Omit<Picture, "blob">> {
  const bitmap = await createImageBitmap(blob);
  try {
    const { width, height } = bitmap;
    const scale = THUMBNAIL_PIXELS / Math.max(width, height);
    if (scale >= 1) return { dimensions: { width, height } };
    const canvas = new OffscreenCanvas(Math.ceil(width * scale), Math.ceil(height * scale));
    const context = canvas.getContext("2d") as OffscreenCanvasRenderingContext2D;
    context.imageSmoothingQuality = "high";
    context.drawImage(bitmap, 0, 0, canvas.width, canvas.height);
    // WebP keeps transparency. A browser that cannot write it writes PNG.
    const type = blob.type === "image/jpeg" ? blob.type : "image/webp";
    return { dimensions: { width, height }, thumbnail: await canvas.convertToBlob({ type, quality: 0.8 }) };
  } finally {
    bitmap.close();
  }
}

const FORMATS = [
  { type: "image/jpeg", strip: stripJpeg, matches: (start: string) => start.startsWith("\xff\xd8\xff") },
  { type: "image/png", strip: stripPng, matches: (start: string) => start.startsWith("\x89PNG\r\n") },
  { type: "image/webp", strip: stripWebp, matches: (start: string) => /^RIFF.{4}WEBP/s.test(start) },
  { type: "image/heic", strip: stripHeif, matches: (start: string) => /^.{4}ftyphei[cxms]/s.test(start) },
  { type: "image/heif", strip: stripHeif, matches: (start: string) => start.endsWith("ftypmif1") },
  { type: "image/avif", strip: stripHeif, matches: (start: string) => start.endsWith("ftypavif") },
];

function text(bytes: Bytes, at: number, length: number): string {
  return String.fromCharCode(...bytes.subarray(at, at + length));
}

function toBytes(text: string): Bytes {
  return Uint8Array.from(text, (it) => it.charCodeAt(0));
}

/**
 * Keeps of the optional segments only the JFIF header, the colour profile, Adobe's colour transform and the orientation. Phones
 * append further pictures and videos with metadata of their own, so the file ends with its first picture. Browsers skip stray
 * bytes between segments and show a file that is cut short after the start of a scan, so both are accepted.
 */
function stripJpeg(bytes: Bytes): Bytes[] {
  const kept = [bytes.subarray(0, 2)];
  let hasScan = false;
  for (let at = 2, marker = 0; at < bytes.length && marker !== 0xd9;) {
    const start = nextMarker(bytes, at);
    if (marker === 0xda) kept.push(bytes.subarray(at, start));
    marker = bytes[start + 1] ?? 0;
    at = start + 2 + (marker === 0xd9 ? 0 : Math.max(2, ((bytes[start + 2] ?? 0) << 8) | (bytes[start + 3] ?? 0)));
    if (at > bytes.length) break;
    hasScan ||= marker === 0xda;
    const data = bytes.subarray(start + 4, at);
    const head = text(data, 0, 12);
    if (marker < 0xe0 || (marker === 0xe2 && head === "ICC_PROFILE\0")) kept.push(bytes.subarray(start, at));
    // The two zeros are the width and the height of the thumbnail.
    else if (marker === 0xe0 && data.length >= 14 && head.startsWith("JFIF\0"))
      kept.push(toBytes(`\xff\xe0\0\x10${head}\0\0`));
    else if (marker === 0xee && data.length >= 12 && head.startsWith("Adobe"))
      kept.push(toBytes(`\xff\xee\0\x0e${head}`));
    else if (marker === 0xe1 && head.startsWith(EXIF_PREFIX)) {
      const exif = orientationOnly(data);
      if (exif) kept.push(toBytes(`\xff\xe1\0\x22${EXIF_PREFIX}${exif}`));
    }
  }
  if (!hasScan) throw new RangeError();
  return kept;
}

/** Where the next segment or the end of the picture starts. Fill bytes, escaped bytes and restart markers start neither. */
function nextMarker(bytes: Bytes, at: number): number {
  for (; (at = bytes.indexOf(0xff, at)) >= 0; at++) {
    const code = bytes[at + 1] ?? 0;
    if (code >= 0xc0 && code < 0xff && (code < 0xd0 || code > 0xd8)) return at;
  }
  return bytes.length;
}

/** 26 bytes of EXIF data with the orientation as their only field, since the picture would otherwise turn. */
function orientationOnly(exif: Bytes): string | undefined {
  const tiff = exif.slice(text(exif, 0, 6) === EXIF_PREFIX ? 6 : 0);
  const view = new DataView(tiff.buffer);
  const isLittleEndian = tiff[0] === 0x49;
  const first = tiff.length < 8 ? Infinity : view.getUint32(4, isLittleEndian) + 2;
  const count = first > tiff.length ? 0 : view.getUint16(first - 2, isLittleEndian);
  for (let at = first; at + 12 <= Math.min(first + 12 * count, tiff.length); at += 12) {
    if (view.getUint16(at, isLittleEndian) !== ORIENTATION_TAG) continue;
    const value = String.fromCharCode(view.getUint16(at + 8, isLittleEndian) & 0xff);
    return `MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0${value}\0\0\0\0\0\0`;
  }
  return undefined;
}

/** Fills in the CRC-32 with which a PNG chunk ends. */
function withChecksum(chunk: Bytes): Bytes {
  let crc = ~0;
  for (const byte of chunk.subarray(4, -4)) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  }
  new DataView(chunk.buffer).setInt32(chunk.length - 4, ~crc);
  return chunk;
}

function stripPng(bytes: Bytes): Bytes[] {
  const view = new DataView(bytes.buffer);
  const kept = [bytes.subarray(0, 8)];
  for (let at = 8, kind = ""; kind !== "IEND";) {
    const end = at + 12 + view.getUint32(at);
    kind = text(bytes, at + 4, 4);
    if (!["eXIf", "tEXt", "zTXt", "iTXt", "tIME"].includes(kind)) kept.push(bytes.subarray(at, end));
    const exif = kind === "eXIf" && orientationOnly(bytes.subarray(at + 8, end - 4));
    if (exif) kept.push(withChecksum(toBytes(`\0\0\0\x1aeXIf${exif}\0\0\0\0`)));
    at = end;
  }
  return kept;
}

function stripWebp(bytes: Bytes): Bytes[] {
  const view = new DataView(bytes.buffer);
  const kept = [bytes.subarray(0, 12)];
  let removedFlags = EXIF_FLAG | XMP_FLAG;
  for (let at = 12; at < view.getUint32(4, true) + 8;) {
    const size = view.getUint32(at + 4, true);
    const [kind, end] = [text(bytes, at, 4), at + 8 + size + (size % 2)];
    if (kind !== "EXIF" && kind !== "XMP ") kept.push(bytes.subarray(at, end));
    const exif = kind === "EXIF" && orientationOnly(bytes.subarray(at + 8, end));
    if (exif) {
      kept.push(toBytes(`EXIF\x1a\0\0\0${exif}`));
      removedFlags = XMP_FLAG;
    }
    at = end;
  }
  if (text(bytes, 12, 4) === "VP8X") view.setUint8(20, view.getUint8(20) & ~removedFlags);
  view.setUint32(
    4,
    kept.reduce((sum, it) => sum + it.length, -8),
    true,
  );
  return kept;
}
