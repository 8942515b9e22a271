/** The plugin of `buf generate`. It runs protoc-gen-es, and replaces the embedded schema with the lists of `sdk/schema.ts`. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  CodeGeneratorResponseSchema,
  FieldDescriptorProto_Label,
  FileDescriptorProtoSchema,
} from "@bufbuild/protobuf/wkt";
import type { DescriptorProto, EnumDescriptorProto, FieldDescriptorProto } from "@bufbuild/protobuf/wkt";
import type { Enum, Field, Message } from "../sdk/schema.js";

function toField(field: FieldDescriptorProto): Field {
  const { name, number, type, typeName, label, oneofIndex, options } = field;
  assert.ok(!options, `sdk/schema.ts cannot express the options of the field ${name}`);
  if (label === FieldDescriptorProto_Label.REPEATED) return [name, number, type, typeName, "repeated"];
  if (Object.hasOwn(field, "oneofIndex")) return [name, number, type, typeName, oneofIndex];
  return typeName ? [name, number, type, typeName] : [name, number, type];
}

function toEnum({ name, value }: EnumDescriptorProto): Enum {
  return [name, Object.fromEntries(value.map((it) => [it.name, it.number]))];
}

function toMessage({ name, field, oneofDecl, enumType, nestedType }: DescriptorProto): Message {
  assert.ok(nestedType.length === 0, `sdk/schema.ts cannot express the maps or nested messages of ${name}`);
  if (oneofDecl.length + enumType.length === 0) return [name, field.map(toField)];
  return [name, field.map(toField), oneofDecl.map((it) => it.name), enumType.map(toEnum)];
}

function toArguments(base64: string): string {
  const file = fromBinary(FileDescriptorProtoSchema, Buffer.from(base64, "base64"));
  return JSON.stringify([file.name, file.package, file.messageType.map(toMessage), file.enumType.map(toEnum)]).slice(
    1,
    -1,
  );
}

const output = execFileSync("protoc-gen-es", { stdio: ["inherit", "pipe", "inherit"] });
const response = fromBinary(CodeGeneratorResponseSchema, output);
for (const file of response.file) {
  file.content = file.content
    .replace(/^import \{ (.*)fileDesc, /m, 'import { fileDesc } from "../schema.js";\nimport { $1')
    .replace(/(?<=fileDesc\()"([^"]+)"/, (_, base64: string) => toArguments(base64));
}
process.stdout.write(toBinary(CodeGeneratorResponseSchema, response));
