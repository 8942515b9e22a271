/** The links, formatting and mentions of `chatd-client/text`. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { findMentions, parseText } from "../sdk/text.js";

function show(text: string, names: string[] = []): string {
  const spans = parseText(text, names);
  return spans
    .map(({ text, ...marks }) => (Object.keys(marks).length ? `<${Object.keys(marks).sort().join()} ${text}>` : text))
    .join("");
}

test("web addresses become links without the punctuation around them, and nothing else does", () => {
  const cases = {
    "See https://a.example/x, (https://a.example/y) and https://a.example/M_(p).":
      "See <href https://a.example/x>, (<href https://a.example/y>) and <href https://a.example/M_(p)>.",
    "見てhttps://example.com/a。それ": "見て<href https://example.com/a>。それ",
    "**http://localhost:3000/a_b_c**": "<bold,href http://localhost:3000/a_b_c>",
    "https://example.com/\u202egpj.exe": "<href https://example.com/>\u202egpj.exe",
    "javascript:alert(1) file.md ftp://example.com a@example.com https://":
      "javascript:alert(1) file.md ftp://example.com a@example.com https://",
  };
  for (const [text, expected] of Object.entries(cases)) assert.equal(show(text), expected);
});

test("marks format whole words, and have no meaning in code, names and sums", () => {
  const cases = {
    "**a b** *c* _d_ ~~e~~ **f _g_**": "<bold a b> <italic c> <italic d> <strike e> <bold f ><bold,italic g>",
    "snake_case_name, 2*3*4, a * b * c, __init__, ¯\\_(ツ)_/¯":
      "snake_case_name, 2*3*4, a * b * c, __init__, ¯\\_(ツ)_/¯",
    "`**a** https://example.com` and `": "<code **a** https://example.com> and `",
    "Run:\n```sh\n  ls *a*\r\n```\ndone ```x```": "Run:\n<code   ls *a*>done <code x>",
    "**😀**": "<bold 😀>",
  };
  for (const [text, expected] of Object.entries(cases)) assert.equal(show(text), expected);
});

test("a mention is a whole name, and the longest one wins", () => {
  const members = ["ann", "ann lee", "bo", "cy"].map((name) => ({ name }));
  assert.equal(show("@ann lee, @ann!", ["ann", "ann lee"]), "<mention @ann lee>, <mention @ann>!");
  assert.deepEqual(findMentions("@ann lee @bob me@cy `@bo`", members), [{ name: "ann lee" }]);
});

test("a display name mentions its one user, or those who were chosen", () => {
  const users = ["An", "Maria", "Maria", "Hương", "Maria Lopez"].map((displayName, at) => ({
    name: `u${at}`,
    displayName,
  }));
  const find = (text: string, ...chosen: number[]): string =>
    findMentions(
      text,
      users,
      chosen.map((at) => users[at] ?? assert.fail()),
    )
      .map(({ name }) => name)
      .join();
  assert.equal(find("@Anđrea @Maria Lopez @Hương".normalize("NFD")), "u3,u4");
  assert.equal(find("@Anさん @Maria"), "u0");
  assert.equal(find("@Maria", 1, 2), "u2");
  assert.equal(find("@Maria @Maria", 1, 2), "u1,u2");
  assert.equal(find("josé@An.com @An-Luc"), "");
  assert.equal(find("@An", 1), "u0");
});
