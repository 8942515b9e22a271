/** The listener's side of the protocol: it turns FLOOR and VOICE frames into bursts, and listens again after a reconnect. */

import type { ChatClient } from "../client.js";
import { toId } from "../ids.js";
import type { Id } from "../types.js";
import { Emitter } from "../emitter.js";
import type { ChatError } from "../errors.js";
import { ErrorCode } from "../errors.js";
import { Floor_End, type Floor, type Voice } from "../gen/chat_pb.js";
import { isEncrypted, keyOf, unseal } from "./cipher.js";
import { compare, toEndReason, type EndReason, type Grant, type Speaker } from "./grants.js";

/** Audio may overtake the start of its burst between two nodes. This many packets wait for it. */
const EARLY_PACKETS = 50;
/** A burst without packets or an end for this long has lost its leader. */
const SILENCE_MS = 4_000;
const NO_GRANT: Grant = { term: 0n, grant: 0n };

export interface ListenerEvents {
  start: Speaker;
  /** 20 ms of Opus. Packets may be missing or out of order. */
  packet: { readonly seq: number; readonly data: Uint8Array };
  end: EndReason;
  /** The listener has closed. The error is missing after `close`. */
  close: Pick<ChatError, "code" | "message"> | undefined;
}

/** The open listeners of each client. */
const open = new WeakMap<ChatClient, Set<Listener>>();

/** Listens to a conversation until the listener is closed. It rejects with NOT_MEMBER for a group of others. */
export async function listen(client: ChatClient, target: Id): Promise<Listener> {
  const conversation = toId(target);
  const { id } = await client.ready();
  const listener = new Listener(client, conversation, id, await isEncrypted(client, conversation));
  try {
    await listener.ask();
  } catch (error) {
    listener.close();
    throw error;
  }
  return listener;
}

export class Listener extends Emitter<ListenerEvents> {
  /** Who is speaking now. A burst may be under way before the first event. */
  speaker: Speaker | undefined;
  /** The newest grant that is known. Audio of older ones is stale. */
  #newest = NO_GRANT;
  #early: Voice[] = [];
  #silence: ReturnType<typeof setTimeout> | undefined;
  /** The key of the current burst, if it is encrypted. It resolves with nothing if the device cannot derive it. */
  #key: Promise<CryptoKey | undefined> | undefined;
  /** The end of the chain of events that wait for packets to be decrypted. */
  #decrypting: Promise<void> | undefined;
  readonly #stops: (() => void)[];
  readonly #lockName: string;
  readonly #lock: Promise<unknown> | undefined;

  /** @internal */
  constructor(
    private readonly client: ChatClient,
    readonly conversation: bigint,
    user: bigint,
    private readonly isEncrypted: boolean,
  ) {
    super();
    open.set(client, (open.get(client) ?? new Set<Listener>()).add(this));
    this.#stops = [
      client.on("voiceFrame", (body) => {
        if (body.value.conversation !== conversation) return;
        if (body.case === "floor") this.#floor(body.value);
        else this.#voice(body.value);
      }),
      client.on("status", ({ status }) => {
        this.#end("lost");
        // A restore may have lowered the terms.
        [this.#newest, this.#early] = [NO_GRANT, []];
        if (status === "closed") this.#close(undefined);
        if (status === "online") this.ask().catch((error: ChatError) => error.retryable || this.#close(error));
      }),
    ];
    // The tabs of a device share one session, which must listen while any of them holds this lock.
    this.#lockName = `chatd voice ${user} ${conversation}`;
    const closed = new Promise<void>((resolve) => this.#stops.push(resolve));
    this.#lock = locks()?.request(this.#lockName, { mode: "shared" }, () => closed);
  }

  close(): void {
    this.#close(undefined);
  }

  /** @internal Asks the current session to listen. */
  async ask(): Promise<void> {
    const floor = await this.client.request(
      { case: "voiceListen", value: { conversation: this.conversation } },
      "floor",
    );
    if (this.#stops.length > 0) this.#floor(floor);
  }

  #close(error: ListenerEvents["close"]): void {
    if (!open.get(this.client)?.delete(this)) return;
    this.#end("lost");
    this.#stops.splice(0).forEach((stop) => stop());
    this.#emitInOrder("close", error);
    // A session that is not told stops listening when it ends.
    this.#stopSession().catch(() => undefined);
  }

  async #stopSession(): Promise<void> {
    const { client, conversation } = this;
    await this.#lock;
    const held = (await locks()?.query())?.held ?? [];
    const others = [...(open.get(client) ?? [])];
    if (held.some(({ name }) => name === this.#lockName) || others.some((it) => it.conversation === conversation))
      return;
    if (client.status !== "online") return;
    await client.request({ case: "voiceListen", value: { conversation, stop: true } }, "done");
  }

  #floor(floor: Floor): void {
    const order = compare(floor, this.#newest);
    if (floor.removed) {
      return this.#close({ code: ErrorCode.NOT_MEMBER, message: "you are no longer a member of the group" });
    }
    if (order < 0) return;
    const isHeld = floor.speaker !== 0n && floor.end === Floor_End.NONE;
    if (order > 0 || !isHeld) this.#end(order === 0 ? toEndReason(floor.end) : "lost");
    if (order === 0) return;
    this.#newest = floor;
    if (!isHeld || floor.mine) return;
    this.speaker = { id: floor.speaker, name: floor.speakerName };
    // Audio that is not encrypted gets no key in an encrypted group, and so is not heard there.
    const isSealed = this.isEncrypted || floor.salt.length > 0;
    this.#key = isSealed ? keyOf(this.client, floor).catch(() => undefined) : undefined;
    this.#awaitAudio();
    this.#emitInOrder("start", this.speaker);
    for (const voice of this.#early.splice(0)) this.#voice(voice);
  }

  #voice(voice: Voice): void {
    const order = compare(voice, this.#newest);
    if (order > 0) this.#early = [...this.#early.slice(1 - EARLY_PACKETS), voice];
    if (order !== 0 || !this.speaker) return;
    this.#awaitAudio();
    const { seq, data } = voice;
    if (!this.#key) return this.#emitInOrder("packet", { seq, data });
    const opened = this.#key.then((key) => key && unseal(key, seq, data)).catch(() => undefined);
    this.#decrypting = Promise.all([opened, this.#decrypting]).then(
      ([it]) => it && this.emit("packet", { seq, data: it }),
    );
  }

  #emitInOrder<Name extends keyof ListenerEvents>(name: Name, value: ListenerEvents[Name]): void {
    if (this.#decrypting) this.#decrypting = this.#decrypting.then(() => this.emit(name, value));
    else this.emit(name, value);
  }

  #awaitAudio(): void {
    clearTimeout(this.#silence);
    this.#silence = setTimeout(() => this.#end("lost"), SILENCE_MS);
  }

  #end(reason: EndReason): void {
    clearTimeout(this.#silence);
    if (!this.speaker) return;
    this.speaker = undefined;
    this.#emitInOrder("end", reason);
  }
}

function locks(): LockManager | undefined {
  return (globalThis.navigator as Partial<Navigator> | undefined)?.locks;
}
