/** Converts the app's own fields of a message. The server cannot check encrypted ones, so senders and readers do. */

import { ErrorCode, refuse } from "./errors.js";
import type { TextContent } from "./types.js";
import { toUtf8 } from "./utf8.js";

const MAX_BYTES = 16_384;
const MAX_DEPTH = 32;

/** The JSON text of the fields, which is empty if there are none. */
export function fromFields(fields: TextContent["fields"]): string {
  let text: string;
  try {
    text = JSON.stringify(fields ?? {}) ?? "";
  } catch (error) {
    refuse(ErrorCode.INVALID_ARGUMENT, `fields must be a JSON object: ${(error as Error).message}`);
  }
  if (text === "{}") return "";
  parse(text);
  return text;
}

/** A message with malformed fields is shown without them. */
export function toFields(text: string | undefined): Pick<TextContent, "fields"> {
  try {
    return text ? { fields: parse(text) } : {};
  } catch {
    return {};
  }
}

function parse(text: string): TextContent["fields"] {
  if (toUtf8(text).length > MAX_BYTES)
    refuse(ErrorCode.LIMIT_EXCEEDED, `fields have at most ${MAX_BYTES} bytes as JSON`);
  if (!text.trimStart().startsWith("{")) refuse(ErrorCode.INVALID_ARGUMENT, "fields must be a JSON object");
  const fields = JSON.parse(text) as TextContent["fields"];
  if (!fits(fields, MAX_DEPTH)) refuse(ErrorCode.LIMIT_EXCEEDED, `fields have at most ${MAX_DEPTH} levels`);
  return fields;
}

function fits(value: unknown, levels: number): boolean {
  return (
    !value || typeof value !== "object" || (levels > 0 && Object.values(value).every((it) => fits(it, levels - 1)))
  );
}
