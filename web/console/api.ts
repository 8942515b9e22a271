/** Calls the server API with a key that exists only in memory. */

const MAX_ATTEMPTS = 5;

export type Api = <Answer = void>(method: string, path: string, body?: object) => Promise<Answer>;

export class ApiError extends Error {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

export function hasCode(error: unknown, code: string): boolean {
  return error instanceof ApiError && error.code === code;
}

/** A browser resolves the segments `.` and `..` even if they are encoded, so they would select another route. */
function isAddressable(name: string): boolean {
  return !["", ".", ".."].includes(name);
}

/** A template tag that encodes each value as one segment of a path. */
export function path(parts: TemplateStringsArray, ...values: string[]): string {
  const refused = values.find((it) => !isAddressable(it));
  if (refused !== undefined) throw new Error(`A browser cannot put the name “${refused}” into a URL.`);
  return String.raw(parts, ...values.map(encodeURIComponent));
}

export function withCursor(list: string, limit: number, cursor: string | undefined): string {
  return `${list}?limit=${limit}${cursor ? `&cursor=${encodeURIComponent(cursor)}` : ""}`;
}

async function errorOf(response: Response): Promise<ApiError> {
  // A proxy's error has no JSON.
  const { error } = (await response.json().catch(() => ({}))) as { error?: { code: string; message: string } };
  return new ApiError(error?.code ?? "", `The request failed: ${error?.message ?? `HTTP status ${response.status}`}.`);
}

export function createApi(app: string, key: string): Api {
  const base = path`../server/v1/apps/${app}/`;
  return async <Answer>(method: string, route: string, body?: object) => {
    const headers = { authorization: `Bearer ${key}`, ...(body && { "content-type": "application/json" }) };
    for (let attempt = 1; ; attempt++) {
      const response = await fetch(base + route, {
        method,
        headers,
        body: JSON.stringify(body),
        cache: "no-store",
      }).catch(() => {
        throw new Error("The server did not answer.");
      });
      if (response.ok) return (response.status === 204 ? undefined : await response.json()) as Answer;
      const error = await errorOf(response);
      if (![429, 503].includes(response.status) || attempt === MAX_ATTEMPTS) throw error;
      await new Promise((resolve) => setTimeout(resolve, 1000 * (Number(response.headers.get("retry-after")) || 1)));
    }
  };
}
