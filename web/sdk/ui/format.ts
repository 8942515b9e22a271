/** Turns times, notices and messages into the words that the components show. */

import type { GroupNotice, GroupPermissions, Message, Presence, UserDevice } from "../index.js";
import { isolate, type Translate } from "./texts.js";

const DAY_MS = 86_400_000;
const DATE_STYLES = {
  time: { timeStyle: "short" },
  weekday: { weekday: "short" },
  short: { month: "short", day: "numeric" },
  year: { dateStyle: "medium" },
  long: { dateStyle: "full" },
  moment: { dateStyle: "medium", timeStyle: "short" },
} as const;
/** A notice names at most this many members. */
export const NAMED_MEMBERS = 4;
export const ACTIONS = ["post", "add", "remove", "rename", "pin", "moderate", "manage"] as const;

export type NameOf = (id: bigint, name: string) => string;

/** Creating a format costs far more than using it. */
const formats = new Map<string, Intl.DateTimeFormat>();

export function date({ locale }: Translate, at: number, style: keyof typeof DATE_STYLES): string {
  const format = formats.get(`${locale} ${style}`) ?? new Intl.DateTimeFormat(locale, DATE_STYLES[style]);
  formats.set(`${locale} ${style}`, format);
  return format.format(at);
}

export function daysAgo(at: number): number {
  return Math.round((new Date().setHours(0, 0, 0, 0) - new Date(at).setHours(0, 0, 0, 0)) / DAY_MS);
}

export function time(t: Translate, at: number): string {
  return date(t, at, "time");
}

export function day(t: Translate, at: number): string {
  return [t("log.today"), t("log.yesterday")][daysAgo(at)] ?? date(t, at, "long");
}

/** The time for today, the weekday within a week, and otherwise the date. */
export function recently(t: Translate, at: number): string {
  const days = daysAgo(at);
  return date(t, at, days <= 0 ? "time" : days < 7 ? "weekday" : days < 330 ? "short" : "year");
}

export function presenceText(t: Translate, presence: Presence | undefined): string {
  if (presence?.online) return t("user.online");
  return presence?.lastSeenAt ? t("user.lastSeen", { time: recently(t, presence.lastSeenAt) }) : "";
}

export function names(t: Translate, all: readonly string[]): string {
  const shown = all.slice(0, NAMED_MEMBERS).map((it) => isolate(it, t.isRightToLeft));
  if (all.length > NAMED_MEMBERS) shown.push(t("user.others", { count: all.length - NAMED_MEMBERS }));
  return shown.length < 2 ? (shown[0] ?? "") : new Intl.ListFormat(t.language).format(shown);
}

/** A direct conversation is an encrypted group of two, whose creation and roles are no news. */
export function noticeText(t: Translate, notice: GroupNotice, nameOf: NameOf, isDirect = false): string {
  const { members, name, permissions, avatarUrl } = notice;
  const actor = notice.mine ? t("user.you") : nameOf(notice.sender, notice.senderName);
  const values = {
    actor,
    name,
    names: names(
      t,
      members.map((it, at) => (at < NAMED_MEMBERS ? nameOf(it.id, it.name) : "")),
    ),
  };
  const text = {
    created: isDirect ? t("notice.encrypted") : name ? t("notice.createdNamed", values) : t("notice.created", values),
    added:
      members[0]?.id === notice.sender && members.length === 1 ? t("notice.joined", values) : t("notice.added", values),
    removed: t("notice.removed", values),
    left: t("notice.left", values),
    renamed: t("notice.renamed", values),
    role: isDirect ? "" : t(`notice.role.${members[0]?.role ?? "member"}`, values),
    devices: "",
    unknown: permissions
      ? t("notice.permissions", { actor, changes: permissionTexts(t, permissions).join("; ") })
      : avatarUrl === undefined
        ? t("notice.changed", values)
        : t("notice.picture", values),
  }[notice.change];
  const reset = notice.devices?.reset && t("notice.reset", values);
  return [text, reset, ...deviceTexts(t, notice, nameOf)].filter(Boolean).join(". ");
}

function permissionTexts(t: Translate, set: Partial<GroupPermissions>): string[] {
  const { open, earlierHistory, slowModeSeconds: seconds } = set;
  return [
    ...ACTIONS.map(
      (key) => set[key] !== undefined && t("notice.can", { who: t(`who.${set[key]}`), action: t(`action.${key}`) }),
    ),
    open !== undefined && (open ? t("notice.open") : t("notice.closed")),
    earlierHistory !== undefined && (earlierHistory ? t("notice.history") : t("notice.noHistory")),
    seconds !== undefined &&
      t("notice.slowMode", { duration: seconds > 0 ? duration(t, seconds) : t("permissions.off") }),
  ].filter((it) => it !== false);
}

/** A duration in the largest unit that expresses it exactly. */
export function duration({ language }: Translate, seconds: number): string {
  const [unit, size] = Object.entries({ day: 86_400, hour: 3600, minute: 60 }).find(([, it]) => seconds % it === 0) ?? [
    "second",
    1,
  ];
  return (seconds / size).toLocaleString(language, { style: "unit", unit, unitDisplay: "long" });
}

/** The changes of devices. The members of a notice are the server's claim, so they replace none of these texts. */
function deviceTexts(t: Translate, { devices, members, change }: GroupNotice, nameOf: NameOf): string[] {
  // The SDK reports a creation only while this device knows no other.
  if (change === "created") return [];
  const name = (user: bigint): string => nameOf(user, members.find(({ id }) => id === user)?.name ?? "");
  const users = (list: readonly UserDevice[] = []): string[] => [...new Set(list.map(({ user }) => user))].map(name);
  const [added, removed] = [users(devices?.added), users(devices?.removed)];
  return [
    added.length > 0 ? t("notice.deviceAdded", { names: names(t, added) }) : "",
    removed.length > 0 ? t("notice.deviceRemoved", { names: names(t, removed) }) : "",
    added.length + removed.length > 0 ? t("notice.safetyNumber") : "",
  ];
}

export function messageText(
  t: Translate,
  { content, text, deleted }: Pick<Message, "content" | "text"> & Partial<Message>,
): string {
  if (deleted) return t("message.deleted");
  if (content.type === "encrypted") return t("message.undecryptable");
  if (content.type !== "media") return text || t("message.unknown");
  if (!text && content.moreFiles?.length) return t("file.count", { count: content.moreFiles.length + 1 });
  return (
    text ||
    (content.durationMs && content.mimeType?.startsWith("audio/")
      ? t("voice.message")
      : (content.name ?? t("file.attachment")))
  );
}

export function fileSize(t: Translate, bytes: number): string {
  const units = ["size.bytes", "size.kilobytes", "size.megabytes", "size.gigabytes"] as const;
  const power = Math.min(Math.floor(Math.log10(Math.max(bytes, 1)) / 3), units.length - 1);
  return t(units[power] ?? units[0], { count: Number((bytes / 1000 ** power).toFixed(1)) });
}

/** A duration as minutes and seconds. */
export function minutes(ms: number): string {
  const seconds = Math.round(ms / 1000);
  return `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
}

/** The names in a field where people separate them with commas or line breaks. */
export function splitNames(text: string): string[] {
  return [...new Set(text.split(/[,\n，、،]/).map((name) => name.trim()))].filter(Boolean);
}
