/** The package's entry point for browsers, and for runtimes with a global WebSocket. */

export { ChatClient, type MessageRef } from "./client.js";
export { ChatError, ErrorCode } from "./errors.js";
export { isGroup } from "./ids.js";
export type { ChatOptions } from "./options.js";
export { may } from "./permissions.js";
export { asyncStorage, type AsyncStore } from "./storage/async-storage.js";
export { browserStorage } from "./storage/indexeddb.js";
export { memoryStorage, type ChatStorage } from "./storage/storage.js";
export type * from "./types.js";
export type { ConversationList } from "./views/conversation-list.js";
export type { People } from "./views/people.js";
export type { PinList } from "./views/pin-list.js";
export type { ThreadSummaries } from "./views/thread-summaries.js";
export type { Thread } from "./views/thread.js";
export type { Timeline } from "./views/timeline.js";
export type { UnreadThread, UnreadThreads, UnreadTotal } from "./views/unread.js";
