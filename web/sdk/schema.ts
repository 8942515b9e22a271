/**
 * Builds the protocol's descriptor from the lists that `scripts/protoc-gen.ts` writes. Protobuf-ES would decode it from
 * bytes, and for that add the schema of descriptors to every bundle.
 */

import { createFileRegistry, type DescFile } from "@bufbuild/protobuf";
import type { FileDescriptorProto } from "@bufbuild/protobuf/wkt";

const LABELS = { optional: 1, repeated: 3 };

/** `oneof` is a place in the message's list of oneofs. A field that is declared `optional` has one of its own. */
export type Field = [name: string, number: number, type: number, typeName?: string, oneof?: number | "repeated"];
export type Enum = [name: string, values: Record<string, number>];
export type Message = [name: string, fields: Field[], oneofs?: string[], enums?: Enum[]];

export function fileDesc(name: string, packageName: string, messages: Message[], enums: Enum[]): DescFile {
  const file = {
    ...{ $typeName: "google.protobuf.FileDescriptorProto", name, package: packageName, syntax: "proto3" },
    ...{ dependency: [], service: [], extension: [] },
    ...{ messageType: messages.map(toMessage), enumType: enums.map(toEnum) },
  };
  return createFileRegistry(file as unknown as FileDescriptorProto, () => undefined).getFile(name) as DescFile;
}

function toMessage([name, fields, oneofs = [], enums = []]: Message): object {
  const field = fields.map(([name, number, type, typeName = "", oneof]) => ({
    ...{ name, jsonName: name, number, type, typeName, extendee: "" },
    label: oneof === "repeated" ? LABELS.repeated : LABELS.optional,
    ...(typeof oneof === "number" && { oneofIndex: oneof, proto3Optional: oneofs[oneof]?.startsWith("_") }),
  }));
  const oneofDecl = oneofs.map((name) => ({ name }));
  return { name, field, oneofDecl, enumType: enums.map(toEnum), nestedType: [], extension: [] };
}

function toEnum([name, values]: Enum): object {
  return { name, value: Object.entries(values).map(([name, number]) => ({ name, number })) };
}
