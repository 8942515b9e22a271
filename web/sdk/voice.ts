/**
 * The entry point `chatd-client/voice`: push-to-talk. `talk` and `play` need a browser with WebCodecs.
 * `requestFloor` and `listen` carry Opus packets, and also work in Node.js.
 */

export { FloorBusyError, requestFloor, type Floor } from "./voice/floor.js";
export type { EndReason, Speaker } from "./voice/grants.js";
export { listen, type Listener, type ListenerEvents } from "./voice/listener.js";
export { sendVoiceMessage } from "./voice/message.js";
export { toOggOpus } from "./voice/ogg.js";
export { play } from "./voice/player.js";
export { talk, type Recording, type Talk } from "./voice/talk.js";
