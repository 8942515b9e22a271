/** The files that the user has chosen in this tab. Their uploads continue while the user looks at another conversation. */

import { wasNotQueued } from "../errors.js";
import {
  isGroup,
  type ChatClient,
  type Draft,
  type DraftTarget,
  type DraftOptions,
  type MediaContent,
  type SendOptions,
} from "../index.js";
import { discardUpload } from "../media/sending.js";

export interface Upload {
  readonly key: number;
  readonly target: DraftTarget;
  readonly file: File;
  readonly durationMs: number | undefined;
  /** It is set while the file is under way, and otherwise the file waits for the user. */
  cancel?: AbortController;
  /** From 0 to 1. */
  progress: number;
  /** The stored file, while the others of its message are under way or have failed. */
  media?: MediaContent;
  problem?: unknown;
}

export class Uploads {
  readonly #all = new Set<Upload>();
  #added = 0;
  readonly #warn = (event: Event): void => event.preventDefault();
  /** The end of the chain of uploads, which keeps their messages in order. */
  #last = Promise.resolve();

  constructor(
    private readonly client: ChatClient,
    private readonly onChange: () => void,
  ) {}

  get size(): number {
    return this.#all.size;
  }

  of(target: DraftTarget): Upload[] {
    const keyOf = (it: DraftTarget): string | bigint =>
      typeof it === "object" ? `${it.conversation}\n${it.thread}` : (this.client.idOf(it) ?? it);
    return [...this.#all].filter((it) => keyOf(it.target) === keyOf(target));
  }

  clear(): void {
    for (const upload of this.#all) this.remove(upload);
  }

  /** Shows a file in the composer, where it waits for `send`. */
  add(target: DraftTarget, file: File, durationMs?: number): Upload {
    const upload = { key: this.#added++, target, file, durationMs, progress: 0 };
    this.#all.add(upload);
    addEventListener("beforeunload", this.#warn);
    this.onChange();
    return upload;
  }

  remove(upload: Upload): void {
    upload.cancel?.abort();
    if (upload.media) void discardUpload(this.client, upload.media);
    this.#all.delete(upload);
    if (this.#all.size === 0) removeEventListener("beforeunload", this.#warn);
    this.onChange();
  }

  /** Uploads files and queues their one message. After a failure they wait again, and the caption returns to the draft. */
  send(
    target: DraftTarget,
    uploads: readonly Upload[],
    caption: string,
    { fields, chosen, ...options }: DraftOptions & SendOptions & Pick<Draft, "chosen">,
  ): void {
    const { client } = this;
    const { conversation: to, thread } = typeof target === "object" ? target : { conversation: target };
    const restoreCaption = (): void => client.restoreDraft(target, { text: caption, replyTo: options.replyTo, chosen });
    const run = async (): Promise<void> => {
      const isEncrypted = typeof to === "bigint" && isGroup(to) && (await client.group(to)).encrypted;
      for (const upload of uploads) await this.#store(upload, isEncrypted);
      const kept = uploads.filter((it) => this.#all.has(it));
      const [first, ...moreFiles] = kept.flatMap(({ media }) => media ?? []);
      if (!first) return restoreCaption();
      // The log shows what the server refuses.
      client.send(to, { ...first, moreFiles, caption, fields }, { ...options, thread }).catch((problem: unknown) => {
        if (!wasNotQueued(problem)) return;
        for (const { file, durationMs } of kept) this.add(target, file, durationMs).problem = problem;
        restoreCaption();
        void discardUpload(client, { ...first, moreFiles });
      });
      for (const upload of kept) this.remove(Object.assign(upload, { media: undefined }));
    };
    for (const upload of uploads) Object.assign(upload, { cancel: new AbortController(), problem: undefined });
    this.onChange();
    this.#last = this.#last.then(run).catch((problem: unknown) => {
      const kept = uploads.filter((it) => this.#all.has(it));
      const failed = kept.find(({ media }) => !media) ?? kept[0];
      for (const upload of kept) upload.cancel = undefined;
      if (failed) Object.assign(failed, { progress: 0, problem });
      restoreCaption();
      this.onChange();
    });
  }

  /** It resolves without `media` if the user cancels the file. */
  async #store(upload: Upload, isEncrypted: boolean): Promise<void> {
    if (upload.media || !this.#all.has(upload)) return;
    const { file, durationMs, cancel } = upload;
    const onProgress = (sent: number, total: number): void => {
      upload.progress = sent / Math.max(total, 1);
      this.onChange();
    };
    const store = isEncrypted
      ? (await import("../e2ee/attachments.js")).uploadEncrypted
      : (await import("../media.js")).uploadFile;
    try {
      upload.media = await store(this.client, file, {
        durationMs,
        signal: cancel?.signal,
        onProgress,
        patienceMs: 120_000,
      });
      if (!this.#all.has(upload)) this.remove(upload);
    } catch (error) {
      if (this.#all.has(upload)) throw error;
    }
  }
}
