/** Prepares a picture or a video for sending: removes its metadata without encoding it again, and makes a picture's thumbnail. */

import { ErrorCode, refuse } from "../errors.js";
import type { MediaContent } from "../types.js";
import { isOneOf, type Bytes } from "./boxes.js";
import { stripHeif } from "./heif.js";
import { cleanMovie } from "./movie.js";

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
/** The chunks with the pixels, their colours and density, and the frames of an animation. `CgBI` marks Apple's variant. */
const PNG_CHUNKS = "IHDR,PLTE,IDAT,IEND,tRNS,cHRM,gAMA,iCCP,sBIT,sRGB,cICP,mDCV,cLLI,pHYs,acTL,fcTL,fdAT,CgBI";
/** The starts of a frame, and of the extensions with its timing, the number of loops, and the colour profile. */
const GIF_BLOCKS = /^(,|!\xf9|!\xff\v(NETSCAPE2\.0|ANIMEXTS1\.0|ICCRGBG1012))/;

export interface Picture {
  readonly blob: Blob;
  readonly dimensions?: MediaContent["dimensions"];
  readonly thumbnail?: Blob;
}

/** It also blanks the metadata of an MP4 or MOV file, and returns another format unchanged. Only browsers can make a thumbnail. */
export async function preparePicture(file: Blob): Promise<Picture> {
  if (!(file instanceof Blob)) refuse(ErrorCode.INVALID_ARGUMENT, "the file must be a Blob or a File");
  const start = text(new Uint8Array(await file.slice(0, 12).arrayBuffer()), 0, 12);
  const format = FORMATS.find(({ matches }) => matches(start));
  let blob: Blob;
  try {
    if (!format) return { blob: await cleanMovie(file) };
    if (file.size > MAX_BYTES) throw new RangeError();
    blob = new Blob(format.strip(new Uint8Array(await file.arrayBuffer())), { type: format.type });
  } catch {
    const kind = format ? "picture" : "video";
    refuse(ErrorCode.INVALID_ARGUMENT, `the ${kind} is malformed or too large, so its metadata cannot be removed`);
  }
  // A thumbnail would show an animation as a still picture.
  return /^GIF|ftypavis$/.test(start) ? { blob } : { blob, ...(await measure(blob).catch(() => undefined)) };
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
  { type: "image/gif", strip: stripGif, matches: (start: string) => /^GIF8[79]a/.test(start) },
  { type: "image/heic", strip: stripHeif, matches: (start: string) => /^.{4}ftyphe(i[cxms]|v[cx])/s.test(start) },
  { type: "image/heif", strip: stripHeif, matches: (start: string) => /^.{4}ftypm[is]f1/s.test(start) },
  { type: "image/avif", strip: stripHeif, matches: (start: string) => /^.{4}ftypavi[fs]/s.test(start) },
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

/** Browsers show a file that is cut short after the start of its pixels, so it is accepted. */
function stripPng(bytes: Bytes): Bytes[] {
  const view = new DataView(bytes.buffer);
  const kept = [bytes.subarray(0, 8)];
  let hasPixels = false;
  for (let at = 8, kind = ""; kind !== "IEND" && at + 8 <= bytes.length;) {
    const end = at + 12 + view.getUint32(at);
    kind = text(bytes, at + 4, 4);
    if (isOneOf(bytes.subarray(at + 4, at + 8), PNG_CHUNKS)) kept.push(bytes.subarray(at, end));
    const exif = kind === "eXIf" && orientationOnly(bytes.subarray(at + 8, end - 4));
    if (exif) kept.push(withChecksum(toBytes(`\0\0\0\x1aeXIf${exif}\0\0\0\0`)));
    hasPixels ||= kind === "IDAT";
    at = end;
  }
  if (!hasPixels) throw new RangeError();
  return kept;
}

/** Browsers show a file that is cut short after the start of its pixels, so it is accepted. */
function stripWebp(bytes: Bytes): Bytes[] {
  const view = new DataView(bytes.buffer);
  const kept: Bytes[] = [];
  let [removedFlags, hasPixels] = [EXIF_FLAG | XMP_FLAG, false];
  /** Cleans the chunks within the file or a frame, which follow a header. Returns the size of what stays. */
  const filter = (start: number, headerBytes: number, limit: number): number => {
    kept.push(bytes.subarray(start, start + 8 + headerBytes));
    let keptBytes = headerBytes;
    for (let at = start + 8 + headerBytes; at + 8 <= limit;) {
      const size = view.getUint32(at + 4, true);
      const [kind, padded] = [text(bytes, at, 4), 8 + size + (size % 2)];
      const chunk = bytes.subarray(at, Math.min(at + padded, limit));
      const exif = kind === "EXIF" && start === 0 && orientationOnly(chunk.subarray(8));
      if (isOneOf(chunk.subarray(0, 4), "VP8 ,VP8L,VP8X,ALPH,ANIM,ICCP")) {
        kept.push(chunk);
        keptBytes += padded;
      } else if (kind === "ANMF" && start === 0 && chunk.length >= 24) keptBytes += filter(at, 16, at + chunk.length);
      else if (exif) {
        kept.push(toBytes(`EXIF\x1a\0\0\0${exif}`));
        [keptBytes, removedFlags] = [keptBytes + 34, XMP_FLAG];
      }
      hasPixels ||= isOneOf(chunk.subarray(0, 4), "VP8 ,VP8L,ANMF");
      at += padded;
    }
    view.setUint32(start + 4, keptBytes, true);
    return 8 + keptBytes;
  };
  filter(0, 4, Math.min(view.getUint32(4, true) + 8, bytes.length));
  if (!hasPixels) throw new RangeError();
  if (text(bytes, 12, 4) === "VP8X") view.setUint8(20, view.getUint8(20) & ~removedFlags);
  return kept;
}

/** Browsers show a file that is cut short after the start of a frame, and end it at an unknown block. */
function stripGif(bytes: Bytes): Bytes[] {
  const palette = (flags = 0): number => (flags & 0x80 ? 6 << (flags & 7) : 0);
  let [at, hasFrame] = [13 + palette(bytes[10]), false];
  const kept = [bytes.subarray(0, at)];
  while (bytes[at] === 0x21 || bytes[at] === 0x2c) {
    const start = at;
    hasFrame ||= bytes[at] === 0x2c;
    // The header of a block is followed by pieces of data, each with its length, up to an empty one.
    at += bytes[at] === 0x21 ? 2 : 11 + palette(bytes[at + 9]);
    while (bytes[at]) at += 1 + (bytes[at] ?? 0);
    at++;
    if (GIF_BLOCKS.test(text(bytes, start, 14))) kept.push(bytes.subarray(start, at));
  }
  if (!hasFrame) throw new RangeError();
  return at < bytes.length ? [...kept, toBytes(";")] : kept;
}
