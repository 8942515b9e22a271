/** The runtime of the generated code, which decodes its descriptors on import and so needs UTF-8 before any other module. */

import { fileDesc as decodeFile, type GenFile } from "@bufbuild/protobuf/codegenv2";
import { base64Encode, BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { ensureTextEncoding } from "./utf8.js";

export { enumDesc, messageDesc, type GenEnum, type GenFile, type GenMessage } from "@bufbuild/protobuf/codegenv2";

/** `step` is the field's number minus that of the field before it. */
export type CompactField = [
  name: string,
  step: number,
  label: number,
  type: number,
  typeName: string,
  oneofIndex?: number,
  proto3Optional?: boolean,
];
export type CompactEnum = [name: string, values: [name: string, number: number][]];
export type CompactMessage = [name: string, fields: CompactField[], oneofs: string[], enums: CompactEnum[]];
export type CompactFile = [name: string, packageName: string, messages: CompactMessage[], enums: CompactEnum[]];

type Value = string | number | boolean | Uint8Array | undefined;

/** Encodes a message from its fields by number. Importing the schemas of descriptors would need UTF-8 too early. */
function encode(fields: Record<number, Value | Value[]>): Uint8Array {
  const writer = new BinaryWriter();
  for (const [number, values] of Object.entries(fields)) {
    for (const value of [values].flat()) {
      if (typeof value === "string") writer.tag(+number, WireType.LengthDelimited).string(value);
      else if (typeof value === "object") writer.tag(+number, WireType.LengthDelimited).bytes(value);
      else if (value !== undefined) writer.tag(+number, WireType.Varint).int32(+value);
    }
  }
  return writer.finish();
}

/** Takes a descriptor as `scripts/schema.ts` writes it. The numbers are those of google/protobuf/descriptor.proto. */
export function fileDesc([name, packageName, messages, enums]: CompactFile): GenFile {
  // A bundler would drop a bare import, because the package declares that it has no side effects.
  ensureTextEncoding();
  const toEnum = ([name, values]: CompactEnum): Uint8Array =>
    encode({ 1: name, 2: values.map(([name, number]) => encode({ 1: name, 2: number })) });
  const toMessage = ([name, fields, oneofs, enums]: CompactMessage): Uint8Array => {
    let number = 0;
    const toField = ([name, step, label, type, typeName, oneofIndex, proto3Optional]: CompactField): Uint8Array =>
      encode({ 1: name, 3: (number += step), 4: label, 5: type, 6: typeName, 9: oneofIndex, 17: proto3Optional });
    return encode({ 1: name, 2: fields.map(toField), 4: enums.map(toEnum), 8: oneofs.map((it) => encode({ 1: it })) });
  };
  const file = { 1: name, 2: packageName, 4: messages.map(toMessage), 5: enums.map(toEnum), 12: "proto3" };
  return decodeFile(base64Encode(encode(file)));
}
