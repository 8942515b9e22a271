/** Runs the cases that the SDK shares with the Rust clients. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fromJson, type JsonValue } from "@bufbuild/protobuf";
import { Store } from "../sdk/e2ee/store.js";
import { Transcript } from "../sdk/e2ee/transcript.js";
import { addresses } from "../sdk/engine/files.js";
import { ContentSchema, EventSchema } from "../sdk/gen/chat_pb.js";
import { preparePicture } from "../sdk/media.js";
import { ErrorCode, memoryStorage } from "../sdk/node.js";
import { WEB } from "./support/server.js";

function cases<Input, Expected>(path: string): [name: string, Input, Expected][] {
  return JSON.parse(readFileSync(join(WEB, "..", path), "utf8")) as [string, Input, Expected][];
}

test("encrypted edits and reactions apply as the shared cases say", async () => {
  for (const [name, log, expected] of cases<JsonValue[], JsonValue>("client/e2ee/tests/overlays.json")) {
    const transcript = new Transcript(new Store(memoryStorage()), 7n, 2n);
    for (const event of log.map((it) => fromJson(EventSchema, it))) {
      await (event.what.case === "operation" ? transcript.operate(event, event.what.value) : transcript.put(event));
    }
    assert.deepEqual(await transcript.get(1n), fromJson(EventSchema, expected), name);
  }
});

test("pictures and videos are cleaned as the shared cases say", async () => {
  const decode = (text: string): Buffer<ArrayBuffer> => Buffer.from(unescape(text), "latin1");
  for (const [name, original, expected] of cases<string, string | null>("libs/picture/tests/pictures.json")) {
    const cleaned = preparePicture(new Blob([decode(original)]));
    if (expected === null) await assert.rejects(cleaned, { code: ErrorCode.INVALID_ARGUMENT }, name);
    else assert.deepEqual(Buffer.from(await (await cleaned).blob.arrayBuffer()), decode(expected), name);
  }
});

test("a video with many data tracks is cleaned in linear time", async () => {
  const box = (kind: string, ...content: Buffer[]): Buffer<ArrayBuffer> => {
    const bytes = Buffer.concat([Buffer.from(`size${kind}`), ...content]);
    bytes.writeUInt32BE(bytes.length);
    return bytes;
  };
  const tables = box("stbl", ...["stco", "stsz", "stsc"].map((kind) => box(kind, Buffer.alloc(12))));
  const track = box("trak", box("mdia", box("hdlr", Buffer.from("00000000meta")), box("minf", tables)));
  const movie = box("moov", box("mvhd", Buffer.alloc(12)), Buffer.concat(Array<Buffer>(10_000).fill(track)));
  const before = process.cpuUsage();
  const { blob } = await preparePicture(new Blob([movie]));
  assert.ok(process.cpuUsage(before).user < 10e6);
  assert.ok(!(await blob.text()).includes("trak"));
});

test("a content names the files that the cases say", () => {
  for (const [name, content, expected] of cases<JsonValue, string[]>("web/tests/support/files.json")) {
    assert.deepEqual(addresses(fromJson(ContentSchema, content)), expected, name);
  }
});
