/** Seeds an account with more than one page of everything, whose users have UUIDs as names. */

import { Server } from "./server.js";
import { eventually } from "./waiting.js";

export const CONVERSATIONS = 2_000;
export const MEMBERS = 3_000;
export const REPLIES = 500;
const NAMES = ["Nguyễn Hương", "José Müller", "Дарья", "田中さくら", "ليلى", "נועה", "अनन्या", "Ελένη"];

export const uuid = (number: number): string => `6f3c9a12-77b0-4c1e-9d55-${String(number).padStart(12, "0")}`;
export const displayName = (number: number): string => `${NAMES[number % NAMES.length]} ${number}`;
/** The account's own user. */
export const ME = uuid(0);

export function startServer(): Promise<Server> {
  return Server.start(["--dev", "--set", `cluster.group_members=${MEMBERS}`, "--set", "api.requests_per_second=0"]);
}

/** Sends messages through the server API, in their order. */
export async function post(server: Server, messages: readonly object[]): Promise<void> {
  for (let at = 0; at < messages.length; at += 200)
    await server.api("POST", "messages/batch", { messages: messages.slice(at, at + 200) });
}

export async function createGroup(server: Server, name: string, users: readonly number[]): Promise<bigint> {
  const [owner, ...members] = users.map(uuid);
  const { id } = (await server.api("POST", "groups", { name, owner, members: members.splice(0, 1_000) })) as {
    id: string;
  };
  while (members.length > 0) await server.api("POST", `groups/${id}/members`, { members: members.splice(0, 1_000) });
  return BigInt(id);
}

export function range(from: number, count: number): number[] {
  return Array.from({ length: count }, (_, at) => from + at);
}

/** The group of all users and the one with the long thread come first, and then a direct message of each peer. */
export async function seed(server: Server): Promise<{ everyone: bigint; team: bigint; root: bigint }> {
  for (let at = 0; at < MEMBERS; at += 50)
    await Promise.all(
      range(at, 50).map((it) => server.api("PUT", `users/${uuid(it)}`, { displayName: displayName(it) })),
    );
  const everyone = await createGroup(server, "Everyone", range(0, MEMBERS));
  const team = await createGroup(server, "Đội bán hàng", [0, 1, 2]);
  const to = { group: String(team) };
  const root = (await server.api("POST", "messages", { from: ME, to, content: { text: "Where do we eat?" } })) as {
    id: string;
  };
  await post(
    server,
    range(0, REPLIES).map((it) => ({ from: uuid(1), to, thread: root.id, content: { text: `idea ${it}` } })),
  );
  await post(
    server,
    range(1, CONVERSATIONS).map((it) => ({ from: uuid(it), to: { user: ME }, content: { text: "hello" } })),
  );
  await eventually(() => unread(server, ME), CONVERSATIONS + REPLIES);
  return { everyone, team, root: BigInt(root.id) };
}

export async function unread(server: Server, user: string): Promise<number> {
  return ((await server.api("GET", `users/${user}/unread`)) as { messages: number }).messages;
}
