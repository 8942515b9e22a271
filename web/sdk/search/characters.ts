/** Classifies characters by their Unicode properties. scripts/unicode.ts writes the result as a table for Rust. */

import { ACCENTS, INSIDE_WORDS } from "./collation.js";

/** Scripts whose writers leave out the spaces between words, or differ in where they put them. */
const UNSPACED =
  /(?!\p{scx=Latn})[\p{scx=Hani}\p{scx=Hira}\p{scx=Kana}\p{sc=Bopo}\p{sc=Hang}\p{sc=Thai}\p{sc=Laoo}\p{sc=Tibt}\p{sc=Mymr}\p{sc=Khmr}]/u;

/** The first rule that matches decides. `Class` in wire/proto/src/search/class.rs describes the classes. */
const RULES = [
  ["Letter", /[a-z]/],
  // These symbols belong to terms such as `c++` and `@ann`.
  ["Other", /[#$%&+<=>@＃％＆＠]/],
  // Writers use the two accents as apostrophes, and the non-joiner as a half space.
  ["Break", new RegExp(`[${INSIDE_WORDS}\`´\u200c]`, "u")],
  ["Ignored", /\p{Default_Ignorable_Code_Point}/u],
  ["Space", /[\p{White_Space}\p{P}\p{Cc}^|~©®™]/u],
  ["Symbol", /[\p{Extended_Pictographic}\p{Me}\p{Cn}]/u],
  ["Digit", /\p{Nd}/u],
  // Their marks make other words, so they are not accents.
  ["Unspaced", UNSPACED],
  ["Ignored", new RegExp(`[${ACCENTS}]`, "u")],
  ["Break", /(?=\p{sc=Common})\p{Lm}/u],
  // These scripts attach articles and particles to a word.
  ["Other", /[\p{sc=Arab}\p{sc=Hebr}]/u],
  ["Letter", /[\p{Alphabetic}\p{N}\p{M}]/u],
] as const;

export type Class = (typeof RULES)[number][0];

export function classOf(character: string): Class {
  return RULES.find(([, pattern]) => pattern.test(character))?.[0] ?? "Other";
}

/** Unicode keeps the digits of each script together, in the order of their values. */
export function digitValue(digit: string): number {
  const point = digit.codePointAt(0) ?? 0;
  let zero = point;
  while (/\p{Nd}/u.test(String.fromCodePoint(zero - 1))) zero--;
  return (point - zero) % 10;
}
