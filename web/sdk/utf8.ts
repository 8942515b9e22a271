/** Converts text to and from UTF-8, also in runtimes without `TextDecoder`, such as Hermes and Jest's jsdom. */

import { configureTextEncoding, getTextEncoding } from "@bufbuild/protobuf/wire";

/** With the flag `u`, this matches only a surrogate that has no partner. */
const LONE_SURROGATE = /[\ud800-\udfff]/gu;

ensureTextEncoding();

/** Gives Protobuf-ES a substitute for the Text Encoding API if the runtime lacks it. */
export function ensureTextEncoding(): void {
  if (typeof TextDecoder !== "undefined" && typeof TextEncoder !== "undefined") return;
  configureTextEncoding({
    checkUtf8: (text) => text.search(LONE_SURROGATE) < 0,
    encodeUtf8(text) {
      const binary = unescape(encodeURIComponent(text.replace(LONE_SURROGATE, "\ufffd")));
      return Uint8Array.from(binary, (it) => it.charCodeAt(0));
    },
    decodeUtf8(bytes) {
      const binary = Array.from(bytes, (it) => String.fromCharCode(it)).join("");
      try {
        return decodeURIComponent(escape(binary));
      } catch {
        return binary.replace(/[\x80-\xff]/g, "\ufffd");
      }
    },
  });
}

export function toUtf8(text: string): Uint8Array {
  return getTextEncoding().encodeUtf8(text);
}

export function fromUtf8(bytes: Uint8Array): string {
  return getTextEncoding().decodeUtf8(bytes);
}
