/**
 * Blanks the metadata of a HEIC or AVIF picture (ISO/IEC 23008-12). Nothing moves, because the file refers to its parts
 * by their offsets. The rotation and the colours are properties of the picture, and stay.
 */

type Bytes = Uint8Array<ArrayBuffer>;

const FREE = [0x66, 0x72, 0x65, 0x65];

/** Reads big-endian numbers within a part of the file. */
class Reader {
  constructor(public rest: Bytes) {}

  take(length: number): Bytes {
    if (!(length >= 0 && length <= this.rest.length)) throw new RangeError();
    const taken = this.rest.subarray(0, length);
    this.rest = this.rest.subarray(length);
    return taken;
  }

  number(length: number): number {
    return this.take(length).reduce((sum, byte) => sum * 256 + byte, 0);
  }

  boxes(): [kind: Bytes, content: Bytes][] {
    const boxes: [Bytes, Bytes][] = [];
    while (this.rest.length >= 8) {
      const [size, kind] = [this.number(4), this.take(4)];
      boxes.push([kind, this.take(size === 0 ? this.rest.length : size === 1 ? this.number(8) - 16 : size - 8)]);
    }
    return boxes;
  }
}

function isOneOf(kind: Bytes, ...names: string[]): boolean {
  return names.includes(String.fromCharCode(...kind));
}

function find(boxes: [Bytes, Bytes][], name: string): Reader {
  const found = boxes.find(([kind]) => isOneOf(kind, name));
  if (!found) throw new RangeError();
  return new Reader(found[1]);
}

/** It throws if the file is malformed. */
export function stripHeif(file: Bytes): Bytes[] {
  const top = new Reader(file).boxes();
  // Phones append videos with metadata of their own.
  for (const [kind, content] of top.filter(([it]) => !isOneOf(it, "ftyp", "meta", "mdat", "moov"))) {
    kind.set(FREE);
    content.fill(0);
  }
  const meta = new Reader(find(top, "meta").rest.subarray(4)).boxes();

  const items = find(meta, "iinf");
  items.take(items.number(4) >>> 24 > 0 ? 4 : 2);
  const removed = new Set<number>();
  for (const [, content] of items.boxes()) {
    const item = new Reader(content);
    const id = item.number(item.number(4) >>> 24 > 2 ? 4 : 2);
    const kind = item.take(6).subarray(2);
    if (!isOneOf(kind, "Exif", "mime")) continue;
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
  return [file];
}
