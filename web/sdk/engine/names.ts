/** Refuses an id that was passed as a string where a string is a name, because it would create a user of that name. */

import type { Requester } from "../cipher.js";
import { ErrorCode, refuse, type ChatError } from "../errors.js";
import { expect, type BodyInit } from "../frames.js";
import { isGroup } from "../ids.js";

/** Ids are 64-bit hashes, so practically all of them have at least this many digits. */
const LIKE_AN_ID = /^[1-9]\d{9,19}$/;
/** Each is asked for as a name and as an id, and a request has room for 100. */
const NAMES_PER_REQUEST = 50;

/** The names in a request that could be ids. */
export function suspectNames(body: BodyInit): string[] {
  return namesIn(body).filter((name) => LIKE_AN_ID.test(name) && BigInt(name) >> 64n === 0n);
}

/** An app may name its users by long numbers, so a name is refused only if it is an id in use and no user's name. */
export async function refuseIds(request: Requester, names: readonly string[]): Promise<void> {
  for (let at = 0; at < names.length; at += NAMES_PER_REQUEST) {
    const some = names.slice(at, at + NAMES_PER_REQUEST);
    const value = { names: some, users: some.map(BigInt).filter((id) => !isGroup(id)) };
    const answer = await request({ case: "profiles", value }).catch(unless(ErrorCode.UNSUPPORTED));
    const profiles = answer ? expect(answer, "profilesPage").profiles : [];
    for (const name of some.filter((it) => !profiles.some((profile) => profile.name === it))) {
      const id = BigInt(name);
      if (isGroup(id) ? await isGroupInUse(request, id) : profiles.some(({ user }) => user === id)) {
        refuse(ErrorCode.INVALID_ARGUMENT, `"${name}" is an id, but a string is a user's name here: pass BigInt(id)`);
      }
    }
  }
}

async function isGroupInUse(request: Requester, group: bigint): Promise<boolean> {
  try {
    await request({ case: "groupGet", value: { group } });
  } catch (error) {
    if ((error as ChatError).retryable) throw error;
    return (error as ChatError).code !== ErrorCode.NOT_FOUND;
  }
  return true;
}

function unless(code: number): (error: ChatError) => undefined {
  return (error) => {
    if (error.code !== code) throw error;
    return undefined;
  };
}

function namesIn(body: BodyInit): string[] {
  switch (body.case) {
    case "send":
    case "block":
    case "groupSanction": {
      const to = (body.case === "send" ? body.value.to : body.value.user)?.to;
      return to?.case === "name" ? [to.value] : [];
    }
    case "groupCreate":
    case "groupAdd":
      return body.value.members ?? [];
    case "profiles":
      return body.value.names ?? [];
    default:
      return [];
  }
}
