/** Explains in sentences the state of a device, and what has become of a message. */

import type { ReactElement } from "react";
import { path } from "./api.js";
import { count, moment } from "./message.js";
import { Loaded, useLoad, useSession } from "./session.js";
import type { Delivery, Device } from "./types.js";

const STATES: Record<string, string> = {
  missing:
    "The user does not have this message. It has expired, is still on its way, or was sent while the user was not a member.",
  blocked: "The user has blocked the sender, so the message is not shown.",
  deleted: "The message was deleted for everyone.",
  hidden: "The user has deleted the message for themselves.",
  stored: "The message is stored for the user, but no device has confirmed it yet.",
  delivered: "The message has reached a device, but the user has not seen it yet.",
  seen: "The user has seen the message.",
};
const NO_PUSH_BECAUSE: Record<string, string> = {
  missing: "the user does not have the message",
  own: "the user has written the message",
  channel: "the message is in a channel and does not mention the user",
  deleted: "the message was deleted",
  seen: "the user has seen the message",
  blocked: "the user has blocked the sender",
  muted: "the user has muted the conversation",
  silent: "the message was sent as a silent one",
  not_subscribed: "this device has no push subscription",
  acknowledged: "this device already has the message",
  banned: "the user is banned",
  tokens_revoked: "the user's tokens were revoked, and this device has not subscribed again",
};

export function DeviceRow({ device, children }: { device: Device; children: string }): ReactElement {
  const { name, id, online, last_seen_ms, push_failure: failure } = device;
  return (
    <li>
      <p>
        <strong>
          <bdi>{name || `Device ${id}`}</bdi>
        </strong>{" "}
        {online ? (
          <span className="tag good">Online</span>
        ) : (
          <span className="tag">{last_seen_ms ? `Last seen ${moment(last_seen_ms)}` : "Offline"}</span>
        )}
      </p>
      <p className="muted">{children}</p>
      {failure && (
        <p className={failure.recovered_ms ? "muted" : "caution"}>
          Push notifications began to fail on {moment(failure.since_ms)}: <bdi>{failure.reason}</bdi>.
          {failure.recovered_ms && ` They have worked again since ${moment(failure.recovered_ms)}.`}
        </p>
      )}
    </li>
  );
}

export function describeDevice({ unacknowledged, push }: Device): string {
  // A cluster below feature level 6 knows neither.
  if (unacknowledged === undefined) return "";
  const inbox =
    unacknowledged > 0
      ? `It has not acknowledged ${count(unacknowledged, "event")}.`
      : "It has acknowledged every event.";
  return `${inbox} ${push ? `It has had push through ${push.provider} since ${moment(push.since_ms)}.` : "It has no push subscription."}`;
}

function describePush(notification: string): string {
  if (notification === "due") return "A push notification is due, so chatd sends or has sent one.";
  return `No push notification is due now, because ${NO_PUSH_BECAUSE[notification] ?? `of “${notification}”`}.`;
}

export function Explanation(props: {
  name: string;
  conversation: string;
  message: string;
  isChannel: boolean;
}): ReactElement {
  const { name, conversation, message, isChannel } = props;
  const { api } = useSession();
  const delivery = useLoad(
    () => api<Delivery>("GET", path`users/${name}/conversations/${conversation}/messages/${message}/delivery`),
    [],
  );
  return (
    <div className="explanation">
      <p className="muted">
        Delivery to <bdi>{name}</bdi>
      </p>
      <Loaded from={delivery}>
        {({ state, devices }) => (
          <>
            <p>
              {isChannel && state === "stored"
                ? "The message is stored in the channel, where devices do not acknowledge messages."
                : (STATES[state] ?? state)}
            </p>
            {devices.length === 0 && <p className="muted">The user has no device.</p>}
            <ul className="stack">
              {devices.map(({ device, acknowledged, notification }) => (
                <DeviceRow key={device.id} device={device}>
                  {`${isChannel ? "" : `It has ${acknowledged ? "" : "not "}acknowledged the message. `}${describePush(notification)}`}
                </DeviceRow>
              ))}
            </ul>
          </>
        )}
      </Loaded>
    </div>
  );
}
