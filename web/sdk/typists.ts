/** Who is typing in each conversation. */

/** An indicator ends by itself, because the signal that it has stopped may be lost. */
const TYPING_SHOWN_MS = 6_000;

type Timers = Map<bigint, ReturnType<typeof setTimeout>>;

export class Typists {
  readonly #conversations = new Map<bigint, Timers>();

  constructor(private readonly onChange: () => void) {}

  in(conversation: bigint): bigint[] {
    return [...(this.#conversations.get(conversation)?.keys() ?? [])];
  }

  set(conversation: bigint, user: bigint, on: boolean): void {
    const users = this.#conversations.get(conversation) ?? (new Map() as Timers);
    const stop = (): void => this.set(conversation, user, false);
    clearTimeout(users.get(user));
    if (on) users.set(user, setTimeout(stop, TYPING_SHOWN_MS));
    else if (!users.delete(user)) return;
    if (users.size > 0) this.#conversations.set(conversation, users);
    else this.#conversations.delete(conversation);
    this.onChange();
  }

  clear(): void {
    for (const [conversation, users] of this.#conversations) {
      for (const user of users.keys()) this.set(conversation, user, false);
    }
  }
}
