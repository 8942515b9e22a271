/** The rules by which a query matches a text. They are those of wire/proto/src/search.rs, and share its test cases. */

import { ErrorCode, refuse } from "../errors.js";
import type { Message } from "../types.js";
import { toUtf8 } from "../utf8.js";
import { fold, foldInPieces, HAS_OPTIONAL_SPACES, type Piece } from "./fold.js";

const MAX_QUERY_BYTES = 512;
const MAX_TERMS = 32;
const QUOTE = /["“”„«»「」『』＂]/;
const WORD_CHARACTER = /[\p{Alphabetic}\p{N}\p{M}]/u;
const HEBREW_OR_ARABIC = /[\u0590-\u06ff]/;

export interface Term {
  readonly folded: string;
  /** A phrase must also end where a word does. */
  readonly isPhrase: boolean;
}

/** A part of a text in UTF-16 units, as `slice` takes it. */
export interface MatchRange {
  readonly start: number;
  readonly end: number;
}

/** The words and quoted phrases of a query, which may be none. A missing closing quote is implied. */
export function parseQuery(query: string): Term[] {
  if (typeof query !== "string") refuse(ErrorCode.INVALID_ARGUMENT, "a query is a string");
  if (toUtf8(query).length > MAX_QUERY_BYTES) {
    refuse(ErrorCode.LIMIT_EXCEEDED, `the query is longer than ${MAX_QUERY_BYTES} bytes`);
  }
  const terms = query.split(QUOTE).flatMap((part, at) => {
    const isPhrase = at % 2 === 1;
    const words = (isPhrase ? [part] : part.split(/[\p{White_Space}，、。]/u)).map(fold);
    return words.filter(Boolean).map((folded) => ({ folded, isPhrase }));
  });
  if (terms.length > MAX_TERMS) {
    refuse(ErrorCode.LIMIT_EXCEEDED, `the query has more than ${MAX_TERMS} words and phrases`);
  }
  return terms;
}

/** Whether every term occurs in one of the texts. */
export function matches(terms: readonly Term[], texts: readonly string[]): boolean {
  const folded = texts.map(fold);
  return terms.every((term) => folded.some((text) => occurrences(term, text).length > 0));
}

/** Whether a message is a result. Only texts and files are searched, and with `needsFile` only files. */
export function isResult({ content }: Message, terms: readonly Term[], needsFile = false): boolean {
  if (content.type === "media") {
    const texts = [content, ...(content.moreFiles ?? [])].flatMap(({ caption = "", name = "" }) => [caption, name]);
    return matches(terms, texts);
  }
  return content.type === "text" && !needsFile && matches(terms, [content.text]);
}

/** The places at which any term of a query occurs in a text, for highlighting. They are in order and do not touch. */
export function matchRanges(query: string, text: string): MatchRange[] {
  const pieces = foldInPieces(text);
  const folded = pieces.map((piece) => piece.text).join("");
  const pieceAt = pieces.flatMap((piece) => Array<Piece>(piece.text.length).fill(piece));
  const found = parseQuery(query).flatMap((term) =>
    occurrences(term, folded).map((at) => ({
      start: (pieceAt[at] as Piece).start,
      end: (pieceAt[at + term.folded.length - 1] as Piece).end,
    })),
  );
  const ranges: typeof found = [];
  for (const range of found.sort((a, b) => a.start - b.start)) {
    const last = ranges.at(-1);
    if (last && range.start <= last.end) last.end = Math.max(last.end, range.end);
    else ranges.push(range);
  }
  return ranges;
}

function occurrences({ folded, isPhrase }: Term, text: string): number[] {
  const starts = [];
  for (let at = text.indexOf(folded); at >= 0; at = text.indexOf(folded, at + 1)) {
    if (!isInsideWord(text, at) && !(isPhrase && isInsideWord(text, at + folded.length))) starts.push(at);
  }
  return starts;
}

/** Whether the characters on both sides of a position belong to one word. Each has up to two units. */
function isInsideWord(text: string, at: number): boolean {
  const sides = [[...text.slice(Math.max(at - 2, 0), at)].pop(), [...text.slice(at, at + 2)][0]];
  return sides.every(
    (it = "") => WORD_CHARACTER.test(it) && !HAS_OPTIONAL_SPACES.test(it) && !HEBREW_OR_ARABIC.test(it),
  );
}
