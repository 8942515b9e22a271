/** Builds PNG files. */

import { crc32, deflateSync } from "node:zlib";

export const latin1 = (text: string): Buffer<ArrayBuffer> => Buffer.from(text, "latin1");
export const bigEndian = (value: number): Buffer => Buffer.from(value.toString(16).padStart(8, "0"), "hex");

/** A PNG file of 600 by 2 pixels, whose values are all 128. */
export function png(...more: [kind: string, data: Buffer][]): Buffer<ArrayBuffer> {
  const row = Buffer.alloc(1 + 3 * 600, 128).fill(0, 0, 1);
  const chunks: typeof more = [
    ["IHDR", Buffer.concat([bigEndian(600), bigEndian(2), latin1("\x08\x02\0\0\0")])],
    ...more,
    ["IDAT", deflateSync(Buffer.concat([row, row]))],
    ["IEND", Buffer.alloc(0)],
  ];
  const parts = chunks.flatMap(([kind, data]) => {
    const named = Buffer.concat([latin1(kind), data]);
    return [bigEndian(data.length), named, bigEndian(crc32(named))];
  });
  return Buffer.concat([latin1("\x89PNG\r\n\x1a\n"), ...parts]);
}
