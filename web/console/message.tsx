/** Shows users, times and messages. Every text stays text, and a file loads only on a click. */

import { useEffect, useState, type ReactElement, type ReactNode } from "react";
import { date, fileSize } from "../sdk/ui/format.js";
import { translator } from "../sdk/ui/texts.js";
import { Icon } from "../sdk/ui/widgets/icon.js";
import { addressOf, kindOf, sourceOf } from "./files.js";
import { Problem, useSession, useWork } from "./session.js";
import type { ChatEvent, Content, Media, UserRef } from "./types.js";

const t = translator(navigator.language);

export function moment(at: number): string {
  return date(t, at, "moment");
}

export function count(amount: number, noun: string): string {
  return `${amount.toLocaleString("en")} ${noun}${amount === 1 ? "" : "s"}`;
}

export function Portrait({ user }: { user: UserRef }): ReactElement {
  const [initial = "?"] = user.name;
  return (
    <span className={`avatar hue-${BigInt(user.id) % 8n}`} aria-hidden>
      {initial.toUpperCase()}
    </span>
  );
}

export function Name({ user }: { user: UserRef }): ReactElement {
  const { showUser } = useSession();
  if (!user.name) return <em>Erased user</em>;
  return (
    <button className="name" onClick={() => showUser(user.name)}>
      <bdi>{user.name}</bdi>
    </button>
  );
}

function Attachment({ file, isReported }: { file: Media; isReported: boolean }): ReactElement {
  const address = addressOf(useSession().hosts, file, isReported);
  const [source, setSource] = useState("");
  const work = useWork();
  useEffect(() => () => URL.revokeObjectURL(source), [source]);
  const name = file.name ?? "File";
  const kind = source && (kindOf(file) ?? "other");
  const onError = (): void => {
    setSource("");
    work.run(() => Promise.reject(new Error("The file is deleted, or is not of the type that its sender claims.")));
  };
  return (
    <div className="attachment">
      <p className="inline">
        <Icon name="file" />
        <span>
          <bdi>{name}</bdi> {file.size_bytes > 0 && <span className="muted">{fileSize(t, file.size_bytes)}</span>}
        </span>
        {address && !source && (
          <button
            className="button small"
            disabled={work.isBusy}
            onClick={() => work.run(async () => setSource(await sourceOf(file, address)))}
          >
            Load file
          </button>
        )}
        {kind === "other" && (
          <a href={source} download={name} target="_blank" rel="noreferrer">
            Download
          </a>
        )}
      </p>
      {!address && (
        <p className="muted">
          The console does not load files from this address: <bdi>{file.url}</bdi>
        </p>
      )}
      <Problem text={work.problem} />
      {kind === "image" && <img src={source} alt={name} onError={onError} />}
      {kind === "audio" && <audio src={source} controls onError={onError} />}
      {kind === "video" && <video src={source} controls onError={onError} />}
      {file.caption && (
        <p className="words" dir="auto">
          {file.caption}
        </p>
      )}
    </div>
  );
}

/** Receivers see the thumbnail, and its sender can choose one that shows something else than the file. */
function withThumbnail(file: Media): Media[] {
  const { thumbnail_url: url, name = "File" } = file;
  // A browser recognizes the format of a picture by its bytes.
  return url
    ? [file, { url, name: `Thumbnail of ${name}`, mime_type: "image/png", size_bytes: 0, caption: "" }]
    : [file];
}

export function Body({ content, isReported = false }: { content: Content; isReported?: boolean }): ReactElement {
  const { text, system, media, more_files = [], custom, fields } = content;
  const data = custom ?? fields;
  return (
    <>
      {(text ?? system) && (
        <p className="words" dir="auto">
          {text ?? system}
        </p>
      )}
      {media &&
        [media, ...more_files]
          .flatMap(withThumbnail)
          .map((it, at) => <Attachment key={`${at} ${it.url}`} file={it} isReported={isReported} />)}
      {data && <p className="muted">App data: {JSON.stringify(data)}</p>}
    </>
  );
}

export function Line({ event, children }: { event: ChatEvent; children?: ReactNode }): ReactElement {
  const { sender, content, deleted, change } = event;
  const note = deleted
    ? "This message was deleted."
    : change
      ? `Group change: ${change.kind}`
      : "The server cannot read this message.";
  return (
    <li className="said">
      <p className="muted">
        <Name user={sender} /> {moment(event.ts_ms)}
      </p>
      {content && !deleted ? (
        <Body content={content} />
      ) : (
        <p className="muted">
          <em>{note}</em>
        </p>
      )}
      {children}
    </li>
  );
}
