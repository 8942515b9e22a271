/** Generates `sdk/gen` below the given folder. Its descriptor is written as tuples, which compress better than base64. */

import { fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema, type DescriptorProto, type FieldDescriptorProto } from "@bufbuild/protobuf/wkt";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { CompactEnum, CompactField, CompactFile, CompactMessage } from "../sdk/codegen.js";

function compactField(field: FieldDescriptorProto, previous = 0): CompactField {
  const { name, number, label, type, typeName, oneofIndex, proto3Optional } = field;
  const head = [name, number - previous, label, type, typeName] as const;
  return Object.hasOwn(field, "oneofIndex") ? [...head, oneofIndex, proto3Optional] : [...head];
}

function compactEnums({ enumType }: Pick<DescriptorProto, "enumType">): CompactEnum[] {
  return enumType.map(({ name, value }) => [name, value.map((it) => [it.name, it.number])]);
}

function compactMessage(message: DescriptorProto): CompactMessage {
  const { name, field, oneofDecl, nestedType } = message;
  if (nestedType.length > 0) throw new Error(`${name} has a nested message or a map: add those to CompactMessage`);
  const fields = field.map((it, at) => compactField(it, field[at - 1]?.number));
  return [name, fields, oneofDecl.map((it) => it.name), compactEnums(message)];
}

const output = process.argv[2] ?? ".";
execFileSync("buf", ["generate", "--output", output], { stdio: "inherit" });
const path = join(output, "sdk/gen/chat_pb.ts");
const code = readFileSync(path, "utf8");
const base64 = /fileDesc\(("[^"]+")/.exec(code)?.[1];
if (!base64) throw new Error(`${path} has no descriptor`);
const file = fromBinary(FileDescriptorProtoSchema, Buffer.from(JSON.parse(base64) as string, "base64"));
const compact: CompactFile = [file.name, file.package, file.messageType.map(compactMessage), compactEnums(file)];
writeFileSync(path, code.split(base64).join(JSON.stringify(compact)));
