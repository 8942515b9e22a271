/** The fields of the server API's answers that the console reads. */

export interface Page<Item> {
  items: Item[];
  next_cursor: string | null;
}

/** The name is empty once the user is erased. */
export interface UserRef {
  id: string;
  name: string;
}

export interface User extends UserRef {
  display_name: string;
  custom: string;
}

export interface Media {
  url: string;
  mime_type: string;
  size_bytes: number;
  caption: string;
  name?: string;
  thumbnail_url?: string;
}

export interface Content {
  text?: string;
  system?: string;
  media?: Media;
  more_files?: Media[];
  custom?: { type: string; data: string };
  fields?: object;
}

export interface ChatEvent {
  id: string;
  ts_ms: number;
  sender: UserRef;
  content?: Content;
  deleted?: boolean;
  change?: { kind: string };
}

export interface Report {
  id: string;
  created_ms: number;
  reporter: UserRef;
  reason: string;
  author: UserRef;
  /** The group, or the author of a direct message. */
  conversation: string;
  in_group: boolean;
  message: string;
  content?: Content;
  edited_ms?: number;
  current_content?: Content;
  later_contents?: Content[];
  verified: boolean;
}

export interface Sanction {
  kind: "ban" | "mute";
  reason: string;
  until_ms?: number;
}

export interface Device {
  id: string;
  name: string;
  last_seen_ms: number;
  online?: boolean;
  unacknowledged?: number;
  push?: { provider: string; since_ms: number };
  push_failure?: { reason: string; since_ms: number; recovered_ms?: number };
}

export interface Conversation {
  id: string;
  kind: "direct" | "group" | "channel";
  name: string;
  unread: number;
}

export interface Delivery {
  state: string;
  devices: { device: Device; acknowledged: boolean; notification: string }[];
}
