/** Reads the boxes of the ISO base media file format (ISO/IEC 14496-12), which HEIF, AVIF, MP4 and MOV files share. */

export type Bytes = Uint8Array<ArrayBuffer>;
export type Box = [kind: Bytes, content: Bytes];

export const FREE = Uint8Array.of(0x66, 0x72, 0x65, 0x65);

/** Reads big-endian numbers and boxes. Each method throws if it would pass the end. */
export class Reader {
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

  boxes(): Box[] {
    const boxes: Box[] = [];
    while (this.rest.length >= 8) {
      const [size, kind] = [this.number(4), this.take(4)];
      boxes.push([kind, this.take(size === 0 ? this.rest.length : size === 1 ? this.number(8) - 16 : size - 8)]);
    }
    return boxes;
  }
}

/** `names` are separated by commas. */
export function isOneOf(kind: Bytes, names: string): boolean {
  return names.split(",").includes(String.fromCharCode(...kind));
}

export function has(boxes: Box[], name: string): boolean {
  return boxes.some(([kind]) => isOneOf(kind, name));
}

/** Reads the first box of this kind, and throws if there is none. */
export function find(boxes: Box[], name: string): Reader {
  const found = boxes.find(([kind]) => isOneOf(kind, name));
  if (!found) throw new RangeError();
  return new Reader(found[1]);
}

/** Turns the boxes whose kinds are not among the names in `kept` into padding of the same size. */
export function blankOthers(boxes: Box[], kept: string): void {
  for (const [kind, content] of boxes.filter(([it]) => !isOneOf(it, kept))) {
    kind.set(FREE);
    content.fill(0);
  }
}
