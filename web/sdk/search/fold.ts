/** The form in which a search compares texts. It must equal `fold` of wire/proto/src/search.rs. */

/** These symbols belong to terms such as `c++` and `@ann`. */
const KEPT = /[a-z0-9#$%&+<=>@]/;
/** Invisible characters, and the optional marks of Hebrew and Arabic. */
const IGNORED =
  /[\ufe00-\ufe0f\u0591-\u05bd\u05bf-\u05c7\u064b-\u065f\u0670\xad\u200b-\u200f\u202a-\u202e\u2060-\u206f\ufeff\u0640]/;
const SEPARATOR = /[\0-\xa1©«®·»¿\u02bc\u05be\u060c\u061b\u061f\u0964\u2000-\u205f\u3001-\u3003\u3008-\u301f\u30fb]/;
const ACCENT = /[\u0300-\u036f]/;
/** Arabic and Thai digits. */
const DIGIT = /[\u0660-\u0669\u06f0-\u06f9\u0e50-\u0e59]/;
/** ASCII, and the Hangul letters that stand alone and must not form a syllable with their neighbours. */
const WHOLE = /[\0-\x7fㄱ-ㆎ]/;
const KATAKANA = /[ァ-ヶ]/;
/** Thai, Lao, Tibetan, Burmese, Hangul, Khmer, kana and Han, beside which spaces and punctuation are ignored. */
export const HAS_OPTIONAL_SPACES =
  /[\u0e00-\u109f\u1100-\u11ff\uac00-\ud7a3\u1780-\u17ff\u2e80-\u9fff\uf900-\ufaff\u{20000}-\u{3ffff}]/u;
/** Marks, and the vowels and final consonants of Hangul. */
const COMPOSES = /[\p{M}\u1160-\u11ff]/u;
/** Letters without a decomposition, and Arabic letters that writers exchange. */
const REPLACED: Partial<Record<string, string>> = {
  ...{ đ: "d", ð: "d", ı: "i", ł: "l", ø: "o", ħ: "h", ß: "ss", æ: "ae", œ: "oe", ς: "σ" },
  ...{ "\u0671": "\u0627", "\u0629": "\u0647", "\u0649": "\u064a", "\u06cc": "\u064a", "\u06a9": "\u0643" },
};

/** A folded letter with its marks, and its place in the original text in UTF-16 units. */
export interface Piece {
  text: string;
  readonly start: number;
  end: number;
}

/** A text in lower case, without accents, and with one space between words. */
export function fold(text: string): string {
  const pieces = decompose(text).map((piece) => piece.text);
  return pieces.join("").normalize("NFC");
}

/** The same in pieces. */
export function foldInPieces(text: string): Piece[] {
  return decompose(text).map((piece) => ({ ...piece, text: piece.text.normalize("NFC") }));
}

function decompose(text: string): Piece[] {
  const pieces: Piece[] = [];
  let [end, last] = [0, ""];
  for (const original of text) {
    const start = end;
    end += original.length;
    for (const part of (WHOLE.test(original) ? original : original.normalize("NFKD")).toLowerCase()) {
      const folded = foldPart(part, last);
      if (folded === " " && HAS_OPTIONAL_SPACES.test(last)) continue;
      if (last === " " && HAS_OPTIONAL_SPACES.test(folded)) pieces.pop();
      const before = pieces[pieces.length - 1];
      if (before && (folded === "" || (folded > "\x7f" && COMPOSES.test(folded)))) {
        before.text += folded;
        before.end = end;
      } else if (folded !== "") {
        pieces.push({ text: folded, start, end });
      }
      last = folded || last;
    }
  }
  if (last === " ") pieces.pop();
  return pieces;
}

/** What a decomposed character in lower case becomes after `last`. */
function foldPart(part: string, last: string): string {
  if (KEPT.test(part)) return part;
  if (IGNORED.test(part)) return "";
  if (SEPARATOR.test(part)) return last === "" || last === " " ? "" : " ";
  // The breve of `й` is kept, because it makes another letter.
  if (ACCENT.test(part) && (part !== "\u0306" || last < "\u0400")) return "";
  if (KATAKANA.test(part)) return String.fromCharCode(part.charCodeAt(0) - 0x60);
  return DIGIT.test(part) ? String(part.charCodeAt(0) & 0xf) : (REPLACED[part] ?? part);
}
