/** A typed event emitter. */

export class Emitter<Events> {
  readonly #listeners = new Map<keyof Events, Set<(value: never) => unknown>>();

  /** Adds a listener, and returns the function that removes it. */
  on<Name extends keyof Events>(name: Name, listener: (value: Events[Name]) => unknown): () => void {
    const listeners = this.#listeners.get(name) ?? new Set();
    this.#listeners.set(name, listeners.add(listener));
    return () => void listeners.delete(listener);
  }

  /** `promises` collects those that the listeners return. */
  protected emit<Name extends keyof Events>(name: Name, value: Events[Name], promises?: Promise<unknown>[]): void {
    for (const listener of [...(this.#listeners.get(name) ?? [])]) {
      try {
        const result = listener(value as never);
        if (result instanceof Promise) promises?.push(result);
      } catch (error) {
        // The exception is reported as uncaught, but it does not interrupt delivery to other listeners.
        queueMicrotask(() => {
          throw error;
        });
      }
    }
  }
}
