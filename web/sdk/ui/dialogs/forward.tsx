/** The dialog that sends a copy of a message to other conversations. */

import { useEffect, useRef, useState, type ReactElement } from "react";
import { ErrorCode, wasNotQueued, type ChatError } from "../../errors.js";
import type { Conversation, MediaContent, Message } from "../../index.js";
import { newLocalUrl } from "../../storage/local-files.js";
import { useModel, type Model } from "../model.js";
import { useTexts } from "../texts.js";
import { Avatar } from "../widgets/avatar.js";
import { filesIn, isOwnHost } from "../widgets/file-source.js";
import { Icon } from "../widgets/icon.js";
import { previewText } from "../widgets/rich-text.js";
import { Dialog, useWork } from "./dialog.js";

const MAX_CHOICES = 50;

/** Resolves once the copy is sent. The files are copied, so that each message can be encrypted without the other. */
async function forward({ client, options }: Model, { content, text }: Message, to: bigint): Promise<unknown> {
  const links = filesIn(content).filter(({ url }) => !isOwnHost(client, url));
  const own = filesIn(content).filter((it) => !links.includes(it));
  const caption = [text, ...links.map(({ url }) => url)].filter(Boolean).join("\n");
  const { fields } = options;
  // A client that closes leaves its queue to the next one.
  const outcome = (sent: Promise<unknown>): Promise<unknown> =>
    sent.catch((error: ChatError) => {
      const isKept = client.status === "closed" && !wasNotQueued(error) && error.code !== ErrorCode.IDENTITY_CHANGED;
      return isKept ? new Promise(() => undefined) : sent;
    });
  if (client.status === "closed") return client.ready();
  const [first, ...moreFiles] = own.map(
    ({ url, thumbnailUrl, name, mimeType, sizeBytes, durationMs, dimensions }): MediaContent => ({
      ...{ type: "media", url: newLocalUrl(url), name, mimeType, sizeBytes, durationMs, dimensions },
      // The user has seen no other thumbnails.
      thumbnailUrl:
        /^(image|video)\//.test(mimeType ?? "") && isOwnHost(client, thumbnailUrl)
          ? newLocalUrl(thumbnailUrl)
          : undefined,
    }),
  );
  if (!first) return outcome(client.send(to, { type: "text", text: caption, fields }));
  return outcome(client.queueSend(to, { ...first, moreFiles, caption, fields }, {}, { hasLocalFiles: true }));
}

export function Forward(props: { message: Message; isEncrypted: boolean; onClose: () => void }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const work = useWork();
  const [query, setQuery] = useState("");
  const [copies, setCopies] = useState<Partial<Record<string, "waiting" | "sent">>>({});
  const isOpen = useRef(true);
  useEffect(() => ((isOpen.current = true), () => void (isOpen.current = false)), []);
  // A copy moves its conversation to the top of the list, which must not move the buttons.
  const [recent] = useState(model.list.items);
  const choices = (query.trim() ? model.account.directory().matching(query) : recent).slice(0, MAX_CHOICES);
  const send = async (to: Conversation): Promise<void> => {
    const losses = [t("forward.plainWarning", { name: model.titleOf(to) })];
    const question = { title: t("forward.plainQuestion"), losses, action: t("message.forward") };
    if (props.isEncrypted && !to.encrypted && !(await model.confirm(question))) return;
    const show = (state?: "waiting" | "sent"): void => setCopies((all) => ({ ...all, [String(to.id)]: state }));
    show("waiting");
    forward(model, props.message, to.id).then(
      () => show("sent"),
      (error: ChatError) => {
        show();
        if (error.code === ErrorCode.CANCELLED) return;
        if (isOpen.current) work.run(() => Promise.reject(error));
        else model.report(error);
      },
    );
  };
  return (
    <Dialog title={t("forward.title")} work={work} isTransient onClose={props.onClose}>
      <blockquote>
        <span dir="auto">{previewText(model, props.message, 200)}</span>
      </blockquote>
      <input
        dir="auto"
        aria-label={t("list.search")}
        placeholder={t("list.search")}
        data-autofocus={!matchMedia("(pointer: coarse)").matches}
        value={query}
        onChange={(event) => setQuery(event.currentTarget.value)}
      />
      <ul className="items">
        {choices.map((it) => {
          const [name, state] = [model.titleOf(it), copies[String(it.id)]];
          const hasTwin = it.encrypted && choices.some((other) => !other.encrypted && model.titleOf(other) === name);
          const target = { name: hasTwin ? t("forward.encrypted", { name }) : name };
          return (
            <li key={it.id}>
              <Avatar id={model.account.peerOf(it)?.id ?? it.id} name={name} isChannel={it.kind === "channel"} />
              <span className="lines">
                <strong dir="auto">{name}</strong>
              </span>
              {it.encrypted && <Icon name="lock" label={t("list.encrypted")} />}
              <button
                className={`button ${state ? "" : "primary"}`}
                aria-label={t(state === "sent" ? "forward.sentTo" : "forward.sendTo", target)}
                aria-disabled={Boolean(state) || work.isBusy}
                onClick={() => state ?? (work.isBusy || work.run(() => send(it)))}
              >
                {state === "waiting" ? (
                  <Icon name="clock" label={t("message.waiting")} />
                ) : (
                  t(state ? "delivery.sent" : "composer.send")
                )}
              </button>
            </li>
          );
        })}
      </ul>
      {choices.length === 0 && <p className="muted">{t("list.noMatch")}</p>}
    </Dialog>
  );
}
