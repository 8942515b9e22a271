/** The rules by which a query matches a text. They are those of wire/proto/src/search.rs, and share its test cases. */

import { ErrorCode, refuse } from "../errors.js";
import type { Message } from "../types.js";
import { toUtf8 } from "../utf8.js";
import { classOf, type Class } from "./characters.js";
import { fold, foldInPieces, join, type Piece } from "./fold.js";

const MAX_QUERY_BYTES = 512;
const MAX_TERMS = 32;
const QUOTE = /["“”„«»「」『』＂]/;

export interface Term {
  readonly folded: string;
  /** The same with spaces in the place of apostrophes and half spaces. */
  readonly spaced: string;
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
    const words = isPhrase ? [part] : part.split(/[\p{White_Space}，、。]/u);
    const parsed = words.map((it) => ({ folded: fold(it), spaced: join(foldInPieces(it, "Space")), isPhrase }));
    return parsed.filter((it) => it.folded);
  });
  if (terms.length > MAX_TERMS) {
    refuse(ErrorCode.LIMIT_EXCEEDED, `the query has more than ${MAX_TERMS} words and phrases`);
  }
  return terms;
}

/** Whether every term occurs in one of the texts. */
export function matches(terms: readonly Term[], texts: readonly string[]): boolean {
  const folded = texts.map(toFolded);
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
  const folded = toFolded(text);
  const found = parseQuery(query).flatMap((term) => occurrences(term, folded));
  const ranges: typeof found = [];
  for (const range of found.sort((a, b) => a.start - b.start)) {
    const last = ranges.at(-1);
    if (last && range.start <= last.end) last.end = Math.max(last.end, range.end);
    else ranges.push(range);
  }
  return ranges;
}

/** A folded text, with the piece of each of its units. */
interface Folded {
  readonly text: string;
  readonly pieceAt: readonly Piece[];
}

function toFolded(text: string): Folded {
  const [pieces, pieceAt] = [foldInPieces(text), [] as Piece[]];
  for (const piece of pieces) for (let left = piece.text.length; left > 0; left--) pieceAt.push(piece);
  return { text: join(pieces), pieceAt };
}

/** The places of a term in the original text. */
function occurrences(term: Term, folded: Folded): { start: number; end: number }[] {
  const { text, pieceAt } = folded;
  const found = [];
  for (const spelling of new Set([term.folded, term.spaced])) {
    for (let at = text.indexOf(spelling); at >= 0; at = text.indexOf(spelling, at + 1)) {
      const [sides, end] = [insideWord(folded, at), at + spelling.length];
      // A term can also begin between a letter and a digit.
      if ((sides && sides[0] === sides[1]) || (term.isPhrase && insideWord(folded, end))) continue;
      found.push({ start: (pieceAt[at] as Piece).start, end: (pieceAt[end - 1] as Piece).end });
    }
  }
  return found;
}

/** The classes on both sides of a position, if it lies between the letters and digits of one word. */
function insideWord({ text, pieceAt }: Folded, at: number): Class[] | undefined {
  if (pieceAt[at]?.followsBreak && pieceAt[at] !== pieceAt[at - 1]) return undefined;
  // A character has up to two units.
  const characters = [[...text.slice(Math.max(at - 2, 0), at)].pop(), [...text.slice(at, at + 2)][0]];
  const sides = characters.map((it = " ") => classOf(it));
  return sides.every((it) => it === "Letter" || it === "Digit") ? sides : undefined;
}
