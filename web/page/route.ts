/** The place of the chat, which is the fragment of the URL: `#c/<id>`, `#c/<id>/<thread>`, `#to/<name>` or `#join/<id>`. */

import { useLayoutEffect, useState } from "react";
import { toId } from "../sdk/ids.js";
import type { Place } from "../sdk/ui.js";

const JOIN = "#join/";
const INVITATION_KEY = "chatd:invitation";

/** Keeps a join link through a sign-in, which may replace the fragment. */
export function keepInvitation(): void {
  const kept = sessionStorage.getItem(INVITATION_KEY);
  if (location.hash.startsWith(JOIN)) sessionStorage.setItem(INVITATION_KEY, location.hash);
  else if (kept && !location.hash) history.replaceState(null, "", kept);
}

export function forgetInvitation(): void {
  sessionStorage.removeItem(INVITATION_KEY);
}

export function linkTo({ conversation, thread, invitation }: Place): string {
  if (conversation === undefined) return "#";
  // A join link has no query, which in development mode names the user.
  if (invitation) return `${location.origin}${location.pathname}${JOIN}${conversation}`;
  if (typeof conversation === "string") return `#to/${encodeURIComponent(conversation)}`;
  return thread ? `#c/${conversation}/${thread}` : `#c/${conversation}`;
}

export function useRoute(): [Place, (place: Place) => void] {
  const [place, setPlace] = useState(read);
  useLayoutEffect(() => {
    const update = (): void => setPlace(read());
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  const go = (next: Place): void => {
    // Going back returns neither to an invitation that was answered, nor to a thread that was closed.
    const now = read();
    const replaces = now.invitation || (now.conversation === next.conversation && (now.thread || !next.thread));
    history[replaces ? "replaceState" : "pushState"](null, "", linkTo(next));
    setPlace(next);
  };
  return [place, go];
}

function read(): Place {
  const [, kind, id, thread, name] = /^#(?:(c|join)\/(\d{1,20})(?:\/(\d{1,19}))?|to\/(.+))$/.exec(location.hash) ?? [];
  try {
    const conversation = id ? toId(id) : name && decodeURIComponent(name);
    return { conversation, thread: thread ? toId(thread) : undefined, invitation: kind === "join" };
  } catch {
    return {};
  }
}
