/** The error type of the SDK, and the names of its codes. */

/** Codes below 900 come from the server, and docs/reference/protocol.md explains them. The SDK adds the others. */
export const ErrorCode = {
  MALFORMED: 100,
  FRAME_TOO_LARGE: 101,
  UNSUPPORTED: 102,
  BAD_TOKEN: 200,
  TOKEN_EXPIRED: 201,
  WRONG_AUDIENCE: 202,
  IDENTITY_CHANGED: 203,
  NAME_COLLISION: 204,
  NOT_MEMBER: 300,
  NOT_ALLOWED: 301,
  NO_FLOOR: 330,
  SLOW_MODE: 302,
  BANNED: 303,
  MUTED: 304,
  REJECTED: 305,
  INVALID_ARGUMENT: 400,
  EMPTY_CONTENT: 401,
  CONTENT_TOO_LARGE: 402,
  NOT_FOUND: 404,
  EXPIRED_ID: 405,
  TOO_OLD: 406,
  LIMIT_EXCEEDED: 407,
  OUT_OF_RANGE: 408,
  QUOTA_EXCEEDED: 420,
  NO_KEY_PACKAGE: 424,
  CONFLICT: 500,
  REPLACED: 502,
  LAST_OWNER: 503,
  MESSAGE_DELETED: 504,
  STALE_EPOCH: 524,
  COMMIT_NEEDED: 525,
  OVERLOADED: 600,
  RATE_LIMITED: 601,
  UNAVAILABLE: 603,
  STORAGE_UNAVAILABLE: 620,
  DISCONNECTED: 900,
  TIMEOUT: 901,
  CLOSED: 902,
  QUEUE_FULL: 903,
  STORAGE: 904,
  NO_KEYS: 905,
  UNDECRYPTABLE: 906,
  CANCELLED: 907,
  LOST: 908,
  UNARCHIVED: 909,
} as const;

/** An error as plain data, which can be passed between tabs. */
export interface Failure {
  readonly code: number;
  readonly message: string;
  /** Whether the same request can succeed later. */
  readonly retryable?: boolean;
  readonly retryAfterMs?: number;
  readonly retryAt?: number;
}

/** Every promise of the SDK rejects with this. Compare `code`, because `message` is for people. */
export class ChatError extends Error implements Failure {
  override readonly name = "ChatError";
  readonly code: number;
  readonly retryable: boolean;
  readonly retryAfterMs: number;
  /** When `retryAfterMs` is over, by this device's clock. It is the end of a ban or a mute. */
  readonly retryAt?: number;

  constructor({ code, message, retryable = false, retryAfterMs = 0, retryAt }: Failure) {
    super(message);
    this.code = code;
    this.retryable = retryable;
    this.retryAfterMs = retryAfterMs;
    if (retryAfterMs) this.retryAt = retryAt ?? Date.now() + retryAfterMs;
  }

  /** What a moderator or the app has said about a ban, a mute or a rejected message. Otherwise it is empty. */
  get reason(): string {
    if (this.code === ErrorCode.REJECTED) return this.message.replace(/^the app has rejected this message$/, "");
    const isSanction = this.code === ErrorCode.BANNED || this.code === ErrorCode.MUTED;
    return (isSanction && /^you are [^:]*: (.*)/s.exec(this.message)?.[1]) || "";
  }
}

export function refuse(code: number, message: string): never {
  throw new ChatError({ code, message });
}

export function unsupported(capability: string): never {
  refuse(ErrorCode.UNSUPPORTED, `this server has no ${capability}: upgrade the cluster and finalize the upgrade`);
}

/** Converts whatever was thrown. An error from outside the SDK gets `code`, and `context` before its text. */
export function toFailure(error: unknown, code: number, context: string): Failure {
  if (error instanceof ChatError) {
    const { message, retryable, retryAfterMs, retryAt } = error;
    return { code: error.code, message, retryable, retryAfterMs, retryAt };
  }
  return { code, message: `${context}: ${error instanceof Error ? error.message : String(error)}` };
}

export function storageFailure(error: unknown): Failure {
  return toFailure(error, ErrorCode.STORAGE, "the client's storage cannot be used");
}

/** Whether a message has failed before it entered the queue, so that nothing else holds its text. */
export function wasNotQueued(error: unknown): boolean {
  return error instanceof ChatError && (error.code === ErrorCode.STORAGE || error.code === ErrorCode.QUEUE_FULL);
}

/** Whether this failure of a message leaves open what has become of an earlier attempt (R34, R35). */
export function mayBeStored({ code }: Failure): boolean {
  return code === ErrorCode.CONFLICT || code === ErrorCode.TOO_OLD || code === ErrorCode.CLOSED;
}

/** Whether the server has revoked the device or its token, or has erased its user. BAD_TOKEN has other causes too. */
export function isRevoked(error: Failure | undefined): boolean {
  return error?.code === ErrorCode.BAD_TOKEN && /revoked|was erased/.test(error.message);
}

/** Like `isRevoked`, except for a revoked token, because the device can connect with another. */
export function isDeviceRevoked(error: Failure | undefined): boolean {
  return error?.code === ErrorCode.BAD_TOKEN && /device was revoked|was erased/.test(error.message);
}

/** An import on demand is tried this often. A deployment may have removed its file. */
export const LOAD_ATTEMPTS = 4;

export function notLoaded(thrown: unknown, retryable: boolean): never {
  throw new ChatError({ ...toFailure(thrown, ErrorCode.DISCONNECTED, "code cannot be loaded"), retryable });
}
