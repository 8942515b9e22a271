/** The catalogues of texts. */

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { translator } from "../sdk/ui/texts.js";
import { en, type Text, type TextKey } from "../sdk/ui/texts/en.js";
import { vi } from "../sdk/ui/texts/vi.js";
import { WEB } from "./support/server.js";

test("each Vietnamese text has the placeholders of the English one", () => {
  const placeholders = (text: Text): Set<string> => new Set(JSON.stringify(text).match(/\{\w+\}/g));
  for (const key of Object.keys(en) as TextKey[]) assert.deepEqual(placeholders(vi[key]), placeholders(en[key]), key);
});

test("a count takes the plural form of its text's language", () => {
  const t = translator("ru_RU.UTF-8", {
    "thread.count": { one: "{count} ответ", few: "{count} ответа", other: "{count} ответов" },
  });
  assert.deepEqual(
    [21, 3, 11].map((count) => t("thread.count", { count })),
    ["21 ответ", "3 ответа", "11 ответов"],
  );
  assert.equal(t("members.count", { count: 21 }), "21 members");
  assert.equal(translator("vi-VN")("members.count", { count: 3000 }), "3.000 thành viên");
});

test("a name stays text, and cannot reorder its sentence", () => {
  const t = translator("en");
  assert.equal(t("notice.added", { actor: "{names} $&", names: "ليلى" }), "{names} $& added \u2068ليلى\u2069");
});

test("no component has a text of its own", () => {
  const folder = join(WEB, "sdk/ui");
  for (const name of readdirSync(folder, { recursive: true, encoding: "utf8" }).filter((it) => it.endsWith(".tsx")))
    assert.doesNotMatch(
      readFileSync(join(folder, name), "utf8"),
      /(label|title|placeholder|hint|alt)="\w|>\s*[A-Z][a-z][\w\s,.]*<\//,
      name,
    );
});
