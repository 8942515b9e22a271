/** The runtime of the generated code, which decodes its descriptors on import and so needs UTF-8 before any other module. */

import { create, toBinary } from "@bufbuild/protobuf";
import { fileDesc as decodeFile, type GenFile } from "@bufbuild/protobuf/codegenv2";
import { base64Encode } from "@bufbuild/protobuf/wire";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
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

/** Takes a descriptor as `scripts/schema.ts` writes it. */
export function fileDesc([name, packageName, messages, enums]: CompactFile): GenFile {
  // A bundler would drop a bare import, because the package declares that it has no side effects.
  ensureTextEncoding();
  const toEnum = ([name, values]: CompactEnum): object => ({
    name,
    value: values.map(([name, number]) => ({ name, number })),
  });
  const messageType = messages.map(([name, fields, oneofs, enums]) => {
    let number = 0;
    const field = fields.map(([name, step, label, type, typeName, oneofIndex, proto3Optional]) => {
      return { name, number: (number += step), label, type, typeName, oneofIndex, proto3Optional };
    });
    return { name, field, oneofDecl: oneofs.map((name) => ({ name })), enumType: enums.map(toEnum) };
  });
  const file = { name, package: packageName, syntax: "proto3", messageType, enumType: enums.map(toEnum) };
  return decodeFile(base64Encode(toBinary(FileDescriptorProtoSchema, create(FileDescriptorProtoSchema, file))));
}
