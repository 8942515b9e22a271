/** The form in which names and messages are compared. It must equal that of wire/proto/src/search/fold.rs. */

import { classOf, digitValue, type Class } from "./characters.js";
import { BASE_LETTERS } from "./collation.js";

/** The classes that are not decomposed, so that `ℹ` does not become a letter. */
const WHOLE: readonly Class[] = ["Space", "Break", "Symbol"];
/** A Hangul letter that stands alone must not form a syllable with its neighbour. */
const LONE_HANGUL = /[ㄱ-ㆎ]/;
/** Marks, and the vowels and final consonants of Hangul. */
const COMPOSES = /[\p{M}\u1160-\u11ff]/u;
const REPLACED = new Map(BASE_LETTERS.split(" ").map(([letter, ...base]) => [letter, base.join("")]));

/** A folded letter with its marks, and its place in the original text in UTF-16 units. */
export interface Piece {
  text: string;
  readonly start: number;
  end: number;
  /** An apostrophe or a half space was left out before it. */
  readonly followsBreak: boolean;
}

/** A text in lower case, without accents and apostrophes, and with one space between words. */
export function fold(text: string): string {
  return join(foldInPieces(text));
}

export function join(pieces: readonly Piece[]): string {
  return pieces.map((piece) => piece.text).join("");
}

/** The same in pieces. An apostrophe or a half space counts as a character of the class `breaks`. */
export function foldInPieces(text: string, breaks: Class = "Break"): Piece[] {
  const pieces: Piece[] = [];
  let [end, last, followsBreak] = [0, "Space" as Class, false];
  for (const original of text) {
    const start = end;
    end += original.length;
    for (const part of decompose(original)) {
      const [before, found] = [pieces[pieces.length - 1], classOf(part)];
      const kind = found === "Break" ? breaks : found;
      if (kind === "Break") {
        followsBreak = true;
      } else if (kind === "Ignored") {
        if (!before || followsBreak) continue;
        // The breve of `й` is kept, because it makes another letter.
        if (part === "\u0306" && /[а-я]$/.test(before.text)) before.text += part;
        before.end = end;
      } else if (kind !== "Space" || (last !== "Space" && last !== "Unspaced")) {
        if (kind === "Unspaced" && last === "Space") pieces.pop();
        const folded = kind === "Space" ? " " : kind === "Digit" ? `${digitValue(part)}` : (REPLACED.get(part) ?? part);
        const base = part > "\x7f" && !followsBreak && last !== "Space" && COMPOSES.test(part) ? before : undefined;
        if (base) [base.text, base.end] = [base.text + folded, end];
        else pieces.push({ text: folded, start, end, followsBreak });
        [last, followsBreak] = [kind, false];
      }
    }
  }
  if (last === "Space") pieces.pop();
  for (const piece of pieces) if (piece.text.length > 1) piece.text = piece.text.normalize("NFC");
  return pieces;
}

function decompose(original: string): string {
  if (original <= "\x7f") return original.toLowerCase();
  const isWhole = LONE_HANGUL.test(original) || WHOLE.includes(classOf(original));
  return isWhole ? original : original.normalize("NFKD").toLowerCase();
}
