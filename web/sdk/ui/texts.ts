/** Looks texts up in the catalogue of a locale, and fills in their plurals and placeholders. */

import { createContext, useContext } from "react";
import { en, type Text, type TextKey, type Texts } from "./texts/en.js";
import { vi } from "./texts/vi.js";

export interface Translate {
  (key: TextKey, values?: Readonly<Record<string, string | number>>): string;
  /** The locale of dates and numbers. */
  readonly locale: string;
  /** The language of the texts, which is English for a locale without any. */
  readonly language: string;
  readonly isRightToLeft: boolean;
}

const CATALOGUES: Partial<Record<string, Texts>> = { en, vi };
/** Firefox lacks `Intl.Locale.getTextInfo`. */
const RIGHT_TO_LEFT_SCRIPTS = ["Adlm", "Arab", "Hebr", "Nkoo", "Rohg", "Syrc", "Thaa"];
/** The letters of Hebrew, Arabic and the other scripts that run from right to left, and the controls of direction. */
export const RIGHT_TO_LEFT = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u202b\u202e\u2067]/;

export function translator(tag: string, texts: Partial<Texts> = {}): Translate {
  const locale = parseLocale(tag);
  const shipped = CATALOGUES[locale.language];
  const language = shipped || Object.keys(texts).length > 0 ? locale.baseName : "en";
  const isRightToLeft = RIGHT_TO_LEFT_SCRIPTS.includes(new Intl.Locale(language).maximize().script ?? "");
  const [plurals, english, numbers] = [
    new Intl.PluralRules(language),
    new Intl.PluralRules("en"),
    new Intl.NumberFormat(locale),
  ];
  const translate = (key: TextKey, values: Readonly<Record<string, string | number>> = {}): string => {
    const own = texts[key] ?? shipped?.[key];
    const text: Text = own ?? en[key];
    const form =
      typeof text === "string" ? text : (text[(own ? plurals : english).select(Number(values.count))] ?? text.other);
    const filled = form.replace(/\{(\w+)\}/g, (placeholder, name: string) => {
      const value = values[name] ?? placeholder;
      return typeof value === "number" ? numbers.format(value) : isolate(value, isRightToLeft);
    });
    // An English sentence keeps its order among texts that run from right to left.
    return isRightToLeft && own === undefined ? `\u2066${filled}\u2069` : filled;
  };
  return Object.assign(translate, { locale: locale.toString(), language, isRightToLeft });
}

/** Keeps a name of another direction from reordering the sentence around it. */
export function isolate(text: string, isRightToLeft: boolean): string {
  return isRightToLeft || RIGHT_TO_LEFT.test(text) ? `\u2068${text}\u2069` : text;
}

/** Backends also write locales as `pt_BR` and `en_US.UTF-8`. */
function parseLocale(tag: string): Intl.Locale {
  try {
    return new Intl.Locale(
      tag
        .trim()
        .replace(/[.@].*/, "")
        .replaceAll("_", "-"),
    );
  } catch {
    console.warn(`chatd: the locale "${tag}" is no language tag such as "en-GB", so the chat is in English`);
    return new Intl.Locale("en");
  }
}

export const TextsContext = createContext<Translate | undefined>(undefined);

export function useTexts(): Translate {
  return useContext(TextsContext) ?? translator("en");
}
