/** Remembers who is signed in. A development name is in the URL, so that each tab can be another user. */

import { browserStorage, type ChatStorage } from "../sdk/index.js";
import { finishSignOut, isSigningOut } from "../sdk/storage/erasure.js";
import { readToken } from "../sdk/token.js";
import { currentSubscription } from "./notifications.js";

const TOKEN_KEY = "chatd:token";
/** The token that a link has replaced. It returns if the server refuses the link's. */
const EARLIER_KEY = "chatd:earlier-token";
const LINK = "#token=";

/** Takes a token out of the address, whose fragment never reaches a server's log. Returns whether there was one. */
export function takeLink(): boolean {
  if (!location.hash.startsWith(LINK)) return false;
  keep(location.hash.slice(LINK.length));
  history.replaceState(null, "", location.pathname);
  return true;
}

/** Another user's token holds only for this tab, so that it signs nobody out. */
function keep(token: string): void {
  const stored = storedToken();
  if (stored && ownerOf(stored) !== ownerOf(token)) return sessionStorage.setItem(TOKEN_KEY, token);
  if (stored && stored !== token) localStorage.setItem(EARLIER_KEY, stored);
  localStorage.setItem(TOKEN_KEY, token);
  sessionStorage.removeItem(TOKEN_KEY);
}

/** The token of this tab, if any. */
export function currentToken(isDev: boolean): string | undefined {
  const name = isDev && new URLSearchParams(location.search).get("as");
  if (name) return `dev:${name}@default`;
  return sessionStorage.getItem(TOKEN_KEY) ?? storedToken() ?? undefined;
}

/** Remembers a name in development mode, and otherwise a token or the link that has it. */
export function remember(isDev: boolean, text: string): void {
  if (isDev) history.replaceState(null, "", `?as=${encodeURIComponent(text)}${location.hash}`);
  else keep(text.split(LINK).at(-1) ?? text);
}

/** Forgets a token, or all tokens of its user. */
export function forget(token: string, { allOfUser }: { allOfUser: boolean }): void {
  removeTokens((stored) => stored === token || (allOfUser && ownerOf(stored) === ownerOf(token)));
  history.replaceState(null, "", location.pathname);
}

function removeTokens(isUnwanted: (token: string) => boolean): void {
  for (const store of [localStorage, sessionStorage]) {
    for (const key of [TOKEN_KEY, EARLIER_KEY]) {
      const stored = store.getItem(key);
      if (stored && isUnwanted(stored)) store.removeItem(key);
    }
  }
}

export function storageOf(owner: string | undefined): ChatStorage {
  return browserStorage(`${location.pathname} ${owner}`);
}

/** Erases the data, the tokens and the push subscription of each user whose tab was closed during a sign-out. */
export async function finishSignOuts(): Promise<void> {
  const prefix = storageOf("").sharedName ?? "";
  for (const { name = "" } of await indexedDB.databases()) {
    const owner = name.slice(prefix.length);
    const storage = storageOf(owner);
    if (name.startsWith(prefix) && (await isSigningOut(storage))) {
      removeTokens((it) => ownerOf(it) === owner);
      void currentSubscription().then((subscription) => subscription?.unsubscribe());
      await finishSignOut(storage);
    }
    await storage.release?.();
  }
}

/** Keeps this tab from becoming the user of the browser's other tabs. */
export function signOutOfTab(): void {
  if (storedToken()) sessionStorage.setItem(TOKEN_KEY, "");
}

function storedToken(): string | null {
  return localStorage.getItem(TOKEN_KEY) ?? localStorage.getItem(EARLIER_KEY);
}

function ownerOf(token: string): string | undefined {
  return readToken(token).owner;
}

/** A name such as "Firefox on Linux" for the list of devices. */
export function deviceName(): string {
  const find = (names: Record<string, string>): string | undefined =>
    Object.entries(names).find(([mark]) => navigator.userAgent.includes(mark))?.[1];
  const browser = find({ "Edg/": "Edge", Firefox: "Firefox", Chrome: "Chrome", Safari: "Safari" }) ?? "Browser";
  const system = find({ Android: "Android", iPhone: "iPhone", Mac: "macOS", Windows: "Windows", Linux: "Linux" });
  return system ? `${browser} on ${system}` : browser;
}
