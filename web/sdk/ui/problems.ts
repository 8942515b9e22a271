/** Explains errors to the people who chat. The server's own texts are written for developers and operators. */

import { isRevoked } from "../errors.js";
import { isOpaque } from "../directory.js";
import { ChatError, ErrorCode } from "../index.js";
import { date } from "./format.js";
import type { Translate } from "./texts.js";
import type { TextKey } from "./texts/en.js";

/** An error whose text is meant for the user. */
export class Problem extends Error {
  constructor(readonly key: TextKey) {
    super(key);
  }
}

const TEXTS: Partial<Record<keyof typeof ErrorCode, TextKey>> = {
  BAD_TOKEN: "error.badToken",
  WRONG_AUDIENCE: "error.badToken",
  IDENTITY_CHANGED: "error.badToken",
  TOKEN_EXPIRED: "error.tokenExpired",
  NAME_COLLISION: "error.nameCollision",
  UNSUPPORTED: "error.unsupported",
  NOT_MEMBER: "error.notMember",
  EMPTY_CONTENT: "error.empty",
  FRAME_TOO_LARGE: "error.tooLarge",
  CONTENT_TOO_LARGE: "error.tooLarge",
  NOT_FOUND: "error.notFound",
  EXPIRED_ID: "error.expiredId",
  TOO_OLD: "error.tooOld",
  QUOTA_EXCEEDED: "error.quota",
  NO_KEY_PACKAGE: "error.noKeyPackage",
  LAST_OWNER: "error.lastOwner",
  MESSAGE_DELETED: "error.deleted",
  SLOW_MODE: "error.slowMode",
  RATE_LIMITED: "error.rateLimited",
  STORAGE_UNAVAILABLE: "error.transfer",
  QUEUE_FULL: "error.queueFull",
  STORAGE: "error.storage",
  LOST: "error.lost",
  NO_KEYS: "error.noKeys",
  UNDECRYPTABLE: "error.undecryptable",
};
/** These codes have many causes, so the first clause of the server's text is shown in English, if it is in plain words. */
const GENERAL: Partial<Record<keyof typeof ErrorCode, TextKey>> = {
  INVALID_ARGUMENT: "error.invalid",
  LIMIT_EXCEEDED: "error.limit",
  NOT_ALLOWED: "error.notAllowed",
  CONFLICT: "error.conflict",
  NO_FLOOR: "error.noFloor",
};
/** Settings, fields, flags, programs and the names of frames. */
const TECHNICAL = /\w[._]\w|`|--|chat(d|ctl)|\b[A-Z]{4}|\d{12}|\b(server|cluster|shard|node|operator|frame)/;

function verdictOf(t: Translate, { code, message, retryAt }: ChatError): string | undefined {
  const until = retryAt !== undefined && { time: date(t, retryAt, "moment") };
  if (code === ErrorCode.REJECTED) return t("error.rejected");
  if (code === ErrorCode.MUTED) return until ? t("error.mutedUntil", until) : t("error.muted");
  if (code !== ErrorCode.BANNED) return undefined;
  if (!message.startsWith("you are")) return t("error.userBanned");
  return until ? t("error.bannedUntil", until) : t("error.banned");
}

export function explain(t: Translate, error: unknown): string {
  if (error instanceof Problem) return t(error.key);
  if (!(error instanceof ChatError)) return t("error.unknown");
  if (isRevoked(error)) return t("error.revoked");
  const verdict = verdictOf(t, error);
  if (verdict) return error.reason ? t("error.withReason", { verdict, reason: error.reason }) : verdict;
  const name = (Object.keys(ErrorCode) as (keyof typeof ErrorCode)[]).find((it) => ErrorCode[it] === error.code);
  const [clause = ""] = error.message.split(": ");
  const general = name && GENERAL[name];
  if (general)
    return TECHNICAL.test(clause) || isOpaque(clause) || !/^en\b/.test(t.language)
      ? t(general)
      : `${clause.charAt(0).toUpperCase()}${clause.slice(1)}.`;
  const known = name && TEXTS[name];
  if (known) return t(known);
  return error.retryable ? t("error.unreachable") : t("error.unknown");
}
