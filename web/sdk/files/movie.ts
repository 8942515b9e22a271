/**
 * Blanks the metadata of an MP4 or MOV file. Nothing moves, because the file refers to its samples by their offsets. Only the
 * header with the sample tables is read into memory.
 */

import { blankOthers, find, FREE, has, isOneOf, Reader, type Box, type Bytes } from "./boxes.js";

const MAX_HEADER_BYTES = 64 * 2 ** 20;
const MAX_BOXES = 1_000_000;
const ZEROS_BYTES = 2 ** 16;
/** The type of the box `uuid` that tells a player the projection of a 360-degree video (Spherical Video V1). */
const SPHERICAL = [0xff, 0xcc, 0x82, 0x63, 0xf8, 0x55, 0x4a, 0x93, 0x88, 0x14, 0x58, 0x7a, 0x02, 0x52, 0x1f, 0xdd];

/** A part of the file, and the bytes that replace it unless it becomes zeros. */
type Edit = [start: number, end: number, bytes?: Bytes];

interface TopBox {
  readonly kind: Bytes;
  readonly start: number;
  readonly content: number;
  readonly end: number;
}

/** Returns a file of another format unchanged, and throws a `RangeError` if the file is malformed. */
export async function cleanMovie(file: Blob): Promise<Blob> {
  const boxes = await topBoxes(file);
  if (!boxes.some(({ kind }) => isOneOf(kind, "moov"))) return file;
  const edits: Edit[] = [];
  let budgetBytes = file.size;
  for (const { kind, start, content, end } of boxes) {
    if (isOneOf(kind, "moov")) {
      if (end - content > MAX_HEADER_BYTES) throw new RangeError();
      const header = await read(file, content, end);
      const movie = new Reader(header).boxes();
      const blocks = has(movie, "gps ") ? gpsBlocks(find(movie, "gps "), file.size) : [];
      const samples = cleanHeader(header, file.size);
      // A tool that has moved the samples leaves the index pointing into them.
      for (const block of blocks)
        if ((await file.slice(block[0] + 4, block[0] + 12).text()) === "freeGPS ") samples.push(block);
      budgetBytes = spend(budgetBytes, samples);
      for (const it of samples) edits.push(it);
      edits.push([content, end, header]);
    } else if (!isOneOf(kind, "ftyp,styp,mdat,moof,mfra,sidx,ssix,wide"))
      edits.push([start + 4, start + 8, FREE], [content, end]);
  }
  const zeros = new Blob([new Uint8Array(ZEROS_BYTES)]);
  const parts: BlobPart[] = [];
  let at = 0;
  for (const [start, end, bytes] of edits.sort(([one], [other]) => one - other)) {
    if (end <= at) continue;
    parts.push(file.slice(at, start));
    at = Math.max(at, start);
    if (bytes) parts.push(bytes.subarray(at - start));
    else for (; at < end; at += ZEROS_BYTES) parts.push(zeros.slice(0, end - at));
    at = end;
  }
  return new Blob([...parts, file.slice(at)], { type: file.type });
}

async function read(file: Blob, start: number, end: number): Promise<Bytes> {
  return new Uint8Array(await file.slice(start, end).arrayBuffer());
}

/** A box with an impossible size reaches to the end, which covers a file that is cut short and the trailers that cameras append. */
async function topBoxes(file: Blob): Promise<TopBox[]> {
  const boxes: TopBox[] = [];
  for (let start = 0; start + 8 <= file.size;) {
    const head = new Reader(await read(file, start, start + 16));
    const [short, kind] = [head.number(4), head.take(4)];
    // Canon's raw pictures have these boxes too, and cannot be decoded without their metadata.
    const isRaw = isOneOf(head.rest.subarray(0, 4), "crx ");
    if (start === 0 && (isRaw || !isOneOf(kind, "ftyp,moov,mdat,wide,free,skip"))) break;
    const [size, headBytes] = short === 1 ? [head.number(head.rest.length), 16] : [short, 8];
    const end = size < headBytes ? file.size : Math.min(start + size, file.size);
    if (boxes.push({ kind, start, content: Math.min(start + headBytes, end), end }) > MAX_BOXES) throw new RangeError();
    start = end;
  }
  return boxes;
}

/**
 * Cleans the content of the box `moov`. Returns the parts of the file that hold the samples of the metadata tracks, in which
 * action cameras and drones record their path.
 */
export function cleanHeader(header: Bytes, fileBytes: number): Edit[] {
  const movie = new Reader(header).boxes();
  blankTimes(find(movie, "mvhd"));
  const samples: Edit[] = [];
  blankOthers(movie, "mvhd,trak,mvex,iods,pssh");
  // The fragments of such a file refer to every track.
  const isFragmented = has(movie, "mvex");
  for (const box of movie.filter(([kind]) => isOneOf(kind, "trak"))) {
    const track = new Reader(box[1]).boxes();
    const media = find(track, "mdia").boxes();
    if (isOneOf(find(media, "hdlr").take(12).subarray(8), "meta,camm,data") && !isFragmented) {
      for (const it of chunks(find(find(media, "minf").boxes(), "stbl").boxes(), fileBytes)) samples.push(it);
      blankOthers([box], "");
      continue;
    }
    blankTimes(find(track, "tkhd"));
    blankTimes(find(media, "mdhd"));
    blankOthers(
      track.filter((it) => !isSpherical(it)),
      "tkhd,tref,trgr,edts,tapt,mdia,senc",
    );
    blankOthers(media, "mdhd,hdlr,elng,minf");
  }
  spend(fileBytes, samples);
  return samples;
}

function isSpherical([kind, content]: Box): boolean {
  return isOneOf(kind, "uuid") && SPHERICAL.every((byte, at) => content[at] === byte);
}

/** Returns what is left of the budget, and throws if it does not cover the parts. Parts that overlap must not make the blanking slow. */
function spend(budgetBytes: number, parts: Edit[]): number {
  const rest = parts.reduce((sum, [start, end]) => sum - (end - start), budgetBytes);
  if (rest < 0) throw new RangeError();
  return rest;
}

/** A Novatek dashcam lists the offset and the size of each block with a position, after a version and a count. */
function gpsBlocks(index: Reader, fileBytes: number): Edit[] {
  const found: Edit[] = [];
  if (index.rest.length < 8) return found;
  index.take(4);
  for (const count = index.number(4); found.length < count && index.rest.length >= 8;) {
    const [start, length] = [index.number(4), index.number(4)];
    found.push([Math.min(start, fileBytes), Math.min(start + length, fileBytes)]);
  }
  return found;
}

/** The header of a movie, a track or its media begins with the times of its creation and of its last change. */
function blankTimes(fields: Reader): void {
  fields.take(fields.number(4) >>> 24 === 1 ? 16 : 8).fill(0);
}

/** Where the samples of a track are, within the file. */
function chunks(tables: Box[], fileBytes: number): Edit[] {
  const table = (name: string): Reader => new Reader(find(tables, name).rest.subarray(4));
  const [offsets, offsetBytes] = has(tables, "co64") ? [table("co64"), 8] : [table("stco"), 4];
  const [sizes, runs] = [table("stsz"), table("stsc")];
  const commonSize = sizes.number(4);
  sizes.take(4);
  runs.take(4);
  // A run is its first chunk, the number of samples in each of its chunks, and their description.
  const firstOfRun = (): number => (runs.rest.length < 4 ? 0 : runs.number(4));
  const found: Edit[] = [];
  for (let chunk = 1, count = offsets.number(4), nextRun = firstOfRun(), samples = 0; chunk <= count; chunk++) {
    if (chunk === nextRun) {
      samples = runs.number(4);
      runs.take(4);
      nextRun = firstOfRun();
    }
    let length = commonSize * samples;
    for (let sample = 0; commonSize === 0 && sample < samples; sample++) length += sizes.number(4);
    const start = offsets.number(offsetBytes);
    found.push([Math.min(start, fileBytes), Math.min(start + length, fileBytes)]);
  }
  return found;
}
