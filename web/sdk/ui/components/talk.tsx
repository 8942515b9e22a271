/** Push-to-talk in the open conversation: it plays whoever speaks, and has the button that is held to talk. */

import { useEffect, useRef, useState, type KeyboardEvent, type ReactElement } from "react";
import type { Recording, Speaker } from "../../voice.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Icon } from "../widgets/icon.js";

/** A shorter press is taken for a click, and sends nothing. */
const SHORTEST_MS = 300;
const HINT_SHOWN_MS = 3_000;

const loadVoice = (): Promise<typeof import("../../voice.js")> => import("../../voice.js");

type Phase = "idle" | "starting" | "live" | "recording" | "hint";

const STATUS = {
  starting: "talk.starting",
  live: "talk.live",
  recording: "talk.recording",
  hint: "talk.hint",
} as const;

let speakers: AudioContext | undefined;

/** The page's audio output. A browser starts it only after the user has clicked or typed. */
function output(): AudioNode {
  if (!speakers) {
    const context = (speakers = new AudioContext({ sampleRate: 48_000 }));
    for (const type of ["pointerup", "keydown"]) addEventListener(type, () => void context.resume(), true);
  }
  return speakers.destination;
}

/** Listens to a conversation, and returns who is speaking. */
function useSpeaker(conversation: bigint): Speaker | undefined {
  const { client } = useModel();
  const [speaker, setSpeaker] = useState<Speaker>();
  useEffect(() => {
    const leaving = new AbortController();
    const left = new Promise((resolve) => leaving.signal.addEventListener("abort", resolve));
    const start = async (): Promise<void> => {
      const { listen, play } = await loadVoice();
      const listener = await listen(client, conversation);
      void left.then(() => listener.close());
      setSpeaker(listener.speaker);
      listener.on("start", setSpeaker);
      listener.on("end", () => setSpeaker(undefined));
      // Only one tab plays a conversation, or the user would hear an echo.
      await navigator.locks.request(`play ${client.me?.id} ${conversation}`, { signal: leaving.signal }, () => {
        play(listener, output());
        return left;
      });
    };
    // Without live audio the voice message still arrives, and the next connection tries again.
    if (client.status === "online") start().catch(() => undefined);
    return () => leaving.abort();
  }, [conversation, client.status === "online"]);
  return speaker;
}

export function canTalk(capabilities: readonly string[] = []): boolean {
  return capabilities.includes("voice") && "AudioEncoder" in globalThis;
}

interface Props {
  conversation: bigint;
  /** Sends the voice message. It is missing if the server stores no files. */
  onFile: ((file: File, durationMs: number) => void) | undefined;
}

export function TalkButton({ conversation, onFile }: Props): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client } = model;
  const speaker = useSpeaker(conversation);
  const [phase, setPhase] = useState<Phase>("idle");
  /** Set while a burst is under way. */
  const release = useRef<() => void>(undefined);

  useEffect(() => () => release.current?.(), []);
  useEffect(() => {
    const timer = phase === "hint" ? setTimeout(() => setPhase("idle"), HINT_SHOWN_MS) : undefined;
    return () => clearTimeout(timer);
  }, [phase]);

  const burst = async (): Promise<void> => {
    const released = new Promise<void>((resolve) => (release.current = resolve));
    let recording: Recording | undefined;
    setPhase("starting");
    try {
      const talk = await (await loadVoice()).talk(client, conversation);
      setPhase("live");
      void talk.floorEnded.then((reason) => reason !== "released" && setPhase("recording"));
      void released.then(() => talk.stop());
      recording = await talk.recording;
    } finally {
      release.current = undefined;
      setPhase(recording && recording.durationMs < SHORTEST_MS ? "hint" : "idle");
    }
    const { file, durationMs } = recording;
    if (durationMs >= SHORTEST_MS) onFile?.(new File([file], "voice.opus", { type: file.type }), durationMs);
  };
  const press = (): void => {
    if (!release.current) model.attempt(burst());
  };
  const isKey = (event: KeyboardEvent): boolean => event.key === " " || event.key === "Enter";
  const isHeld = phase !== "idle" && phase !== "hint";
  const status =
    !isHeld && speaker
      ? t("talk.speaking", { name: model.nameOf(speaker.id, speaker.name) })
      : phase !== "idle" && t(STATUS[phase]);

  return (
    <>
      <p
        className={`talk-status ${status ? "shown" : ""} ${phase === "live" || speaker ? "live" : ""}`}
        aria-live="polite"
      >
        {status}
      </p>
      <button
        type="button"
        className="icon-button talk"
        aria-label={t("talk.label")}
        title={t("talk.label")}
        aria-pressed={isHeld}
        onPointerDown={(event) => {
          if (event.button !== 0) return;
          event.currentTarget.setPointerCapture(event.pointerId);
          press();
        }}
        onLostPointerCapture={() => release.current?.()}
        onPointerUp={() => release.current?.()}
        onKeyDown={(event) => isKey(event) && !event.repeat && press()}
        onKeyUp={(event) => isKey(event) && release.current?.()}
        onBlur={() => release.current?.()}
        onContextMenu={(event) => event.preventDefault()}
      >
        <Icon name="broadcast" />
      </button>
    </>
  );
}
