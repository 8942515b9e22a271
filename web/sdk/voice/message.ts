/** Stores a burst as a voice message, for those who were not listening. */

import type { ChatClient } from "../client.js";
import { toId } from "../ids.js";
import { uploadEncrypted } from "../e2ee/attachments.js";
import { sendUpload } from "../media/sending.js";
import { upload } from "../media/transfer.js";
import type { Id, Sent } from "../types.js";
import { isEncrypted } from "./cipher.js";
import type { Recording } from "./talk.js";

/** Uploads the recording and sends it. If the upload fails, the call can be repeated. A refused message leaves no file. */
export async function sendVoiceMessage(client: ChatClient, target: Id, recording: Recording): Promise<Sent> {
  const conversation = toId(target);
  const { file, durationMs } = recording;
  const store = (await isEncrypted(client, conversation)) ? uploadEncrypted : upload;
  return sendUpload(client, conversation, await store(client, file, { name: "voice.opus", durationMs }));
}
