/** A melody for the fake microphone, and the check that audio still has it after noise suppression and a lossy codec. */

import assert from "node:assert/strict";

const SAMPLE_RATE = 48_000;
/** The melody repeats these notes, in Hz. None is a harmonic of another. */
const NOTES = [310, 730, 430, 1010, 530, 890, 370, 670];
const NOTE_SAMPLES = SAMPLE_RATE / 5;
const WINDOW_SAMPLES = SAMPLE_RATE / 25;

/** A mono WAV file with the melody, which Chromium plays in a loop. */
export function melodyFile(): Buffer {
  const file = Buffer.alloc(44 + 2 * NOTES.length * NOTE_SAMPLES);
  file.write("RIFF____WAVEfmt \x10\0\0\0\x01\0\x01\0________\x02\0\x10\0data", "latin1");
  for (const [value, at] of [
    [file.length - 8, 4],
    [SAMPLE_RATE, 24],
    [2 * SAMPLE_RATE, 28],
    [file.length - 44, 40],
  ] as const) {
    file.writeUInt32LE(value, at);
  }
  NOTES.forEach((hertz, note) => {
    for (let at = 0; at < NOTE_SAMPLES; at++) {
      const sample = 12_000 * Math.sin((2 * Math.PI * hertz * at) / SAMPLE_RATE);
      file.writeInt16LE(Math.round(sample), 44 + 2 * (note * NOTE_SAMPLES + at));
    }
  });
  return file;
}

/** The notes that follow each other in the audio. A window counts only if one note has most of its energy. */
export function notesOf(samples: Float32Array): number[] {
  const notes: number[] = [];
  for (let start = 0; start + WINDOW_SAMPLES <= samples.length; start += WINDOW_SAMPLES) {
    const window = samples.subarray(start, start + WINDOW_SAMPLES);
    const energy = window.reduce((sum, sample) => sum + sample * sample, 0);
    const note = NOTES.findIndex((hertz) => energy > 1e-4 && energyAt(window, hertz) > 0.7 * energy);
    if (note >= 0 && note !== notes.at(-1)) notes.push(note);
  }
  return notes;
}

function energyAt(window: Float32Array, hertz: number): number {
  const part = (wave: (angle: number) => number): number =>
    window.reduce((sum, sample, at) => sum + sample * wave((2 * Math.PI * hertz * at) / SAMPLE_RATE), 0);
  return (2 * (part(Math.sin) ** 2 + part(Math.cos) ** 2)) / window.length;
}

/** A busy machine may lose a note, but at least six must be followed by the right one, and so must most. */
export function followsMelody(notes: readonly number[]): void {
  const inOrder = notes.filter((note, at) => notes[at + 1] === (note + 1) % NOTES.length).length;
  assert.ok(inOrder >= 6 && inOrder >= 0.7 * (notes.length - 1), `the notes were ${notes.join()}`);
}
