/** The composer's controls for files and voice notes, and the progress of their uploads. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import type { Target } from "../../sdk/index.js";
import { minutes } from "../format.js";
import { useModel } from "../model.js";
import { IconButton } from "./icon.js";

/** A recording is sent when it reaches this length. */
const MAX_RECORDING_MS = 30 * 60_000;
const RECORDING_TYPES = ["audio/webm;codecs=opus", "audio/ogg;codecs=opus", "audio/mp4"];

type OnFile = (file: File, durationMs?: number) => void;

export function AttachButton({ onFile }: { onFile: OnFile }): VNode {
  const input = useRef<HTMLInputElement>(null);
  const chosen = ({ currentTarget }: { currentTarget: HTMLInputElement }): void => {
    for (const file of currentTarget.files ?? []) onFile(file);
    currentTarget.value = "";
  };
  return (
    <>
      <input ref={input} type="file" multiple hidden onChange={chosen} />
      <IconButton icon="attach" label="Attach a file" onClick={() => input.current?.click()} />
    </>
  );
}

export function Transfers({ draftKey }: { draftKey: Target }): VNode {
  const transfers = [...useModel().uploads.transfers].filter(({ key }) => key === draftKey);
  return (
    <>
      {transfers.map((transfer) => (
        <div key={transfer} class="intent transfer">
          <div class="lines">
            <strong dir="auto">{transfer.name}</strong>
            <progress value={transfer.progress} aria-label={`Uploading ${transfer.name}`} />
          </div>
          <IconButton icon="close" label="Cancel upload" onClick={() => transfer.cancel.abort()} />
        </div>
      ))}
    </>
  );
}

export function VoiceNote({ onFile }: { onFile: OnFile }): VNode | null {
  const [isRecording, setIsRecording] = useState(false);
  // Browsers offer the microphone only to pages with TLS or on this machine.
  if (!("mediaDevices" in navigator && "MediaRecorder" in globalThis)) return null;
  if (isRecording) return <Recording onFile={onFile} onEnd={() => setIsRecording(false)} />;
  return <IconButton icon="record" label="Record a voice note" onClick={() => setIsRecording(true)} />;
}

/** Records while it is shown, so leaving the conversation releases the microphone. */
function Recording({ onFile, onEnd }: { onFile: OnFile; onEnd: () => void }): VNode {
  const model = useModel();
  const [elapsedMs, setElapsedMs] = useState(0);
  const finish = useRef(onEnd);
  useEffect(() => {
    let isShown = true;
    let timer: ReturnType<typeof setInterval> | undefined;
    const opened = navigator.mediaDevices.getUserMedia({ audio: true });
    const record = (stream: MediaStream): void => {
      const mimeType = RECORDING_TYPES.find((type) => MediaRecorder.isTypeSupported(type));
      const recorder = new MediaRecorder(stream, { mimeType, audioBitsPerSecond: 32_000 });
      const began = performance.now();
      recorder.ondataavailable = ({ data }) => {
        const name = `voice-note.${/\/(\w+)/.exec(data.type)?.[1] ?? "webm"}`;
        if (isShown && data.size > 0) onFile(new File([data], name, { type: data.type }), performance.now() - began);
        onEnd();
      };
      recorder.start();
      finish.current = () => recorder.stop();
      timer = setInterval(() => {
        setElapsedMs(performance.now() - began);
        if (performance.now() - began >= MAX_RECORDING_MS) recorder.stop();
      }, 250);
    };
    opened
      .then((stream) => isShown && record(stream))
      .catch((error: Error) => {
        model.report(new Error(`the microphone cannot be used: ${error.message}`));
        onEnd();
      });
    return () => {
      isShown = false;
      clearInterval(timer);
      opened.then((stream) => stream.getTracks().forEach((track) => track.stop())).catch(() => undefined);
    };
  }, []);
  return (
    <div class="recorder" role="group" aria-label="Recording">
      <IconButton icon="trash" label="Discard the voice note" onClick={onEnd} />
      <time>{minutes(elapsedMs)}</time>
      <IconButton icon="sent" class="accent" label="Send the voice note" onClick={() => finish.current()} />
    </div>
  );
}
