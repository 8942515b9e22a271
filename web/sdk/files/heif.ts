/**
 * Blanks the metadata of a HEIC or AVIF picture (ISO/IEC 23008-12). Nothing moves, because the file refers to its parts
 * by their offsets. The rotation and the colours are properties of the picture, and stay.
 */

import { blankOthers, find, FREE, has, isOneOf, Reader, type Box, type Bytes } from "./boxes.js";
import { cleanHeader } from "./movie.js";

/** It throws if the file is malformed. */
export function stripHeif(file: Bytes): Bytes[] {
  const top = new Reader(file).boxes();
  // Phones append videos with metadata of their own.
  blankOthers(top, "ftyp,meta,mdat,moov");
  const isSequence = has(top, "moov");
  if (isSequence) for (const [start, end] of cleanHeader(find(top, "moov").rest, file.length)) file.fill(0, start, end);
  if (has(top, "meta") || !isSequence) blankItems(file, new Reader(find(top, "meta").rest.subarray(4)).boxes());
  return [file];
}

function blankItems(file: Bytes, meta: Box[]): void {
  blankOthers(meta, "hdlr,dinf,pitm,iinf,iref,iprp,ipro,iloc,idat,grpl");
  const items = find(meta, "iinf");
  items.take(items.number(4) >>> 24 > 0 ? 4 : 2);
  const removed = new Set<number>();
  for (const [, content] of items.boxes()) {
    const item = new Reader(content);
    const id = item.number(item.number(4) >>> 24 > 2 ? 4 : 2);
    const kind = item.take(6).subarray(2);
    if (!isOneOf(kind, "Exif,mime,uri ")) continue;
    kind.set(FREE);
    removed.add(id);
  }

  const places = find(meta, "iloc");
  const [version, sizes] = [places.number(4) >>> 24, places.number(2)];
  const sized = (shift: number): number => places.number((sizes >> shift) & 15);
  const idBytes = version < 2 ? 2 : 4;
  let budget = file.length;
  for (let count = places.number(idBytes); count > 0; count--) {
    const isRemoved = removed.has(places.number(idBytes));
    const method = places.number(version > 0 ? 2 : 0) & 15;
    places.take(2);
    const base = sized(4);
    for (let extents = places.number(2); extents > 0; extents--) {
      if (version > 0) sized(0);
      const [offset, length] = [sized(12), sized(8)];
      // Extents that overlap or are empty must not make this slow.
      if ((budget -= isRemoved ? length : 1) < 0 || (isRemoved && (length === 0 || method > 1))) throw new RangeError();
      if (!isRemoved) continue;
      const data = method === 0 ? new Reader(file) : find(meta, "idat");
      data.take(base + offset);
      data.take(length).fill(0);
    }
  }
}
