/** The custom element `<chatd-chat>`, which shows the `Chat` component in a page without React. */

import type { ReactElement } from "react";
import { createRoot, type Root } from "react-dom/client";
import { toId } from "../sdk/ids.js";
import { browserStorage, type ChatOptions } from "../sdk/index.js";
import { readToken } from "../sdk/token.js";
import { Chat, ChatProvider, Conversation, type Options, type Place } from "../sdk/ui.js";
import { Frame } from "../sdk/ui/components/root.js";
import styles from "../sdk/ui/styles/index.css?inline";
import { useTexts } from "../sdk/ui/texts.js";
import type { TextKey } from "../sdk/ui/texts/en.js";
import { deviceName } from "./credentials.js";

const PROPERTIES = ["token", "texts", "fields"] as const;
const sheet = new CSSStyleSheet();
sheet.replaceSync(
  `:host{display:block;height:var(--chatd-height,min(640px,100dvh))}:host([hidden]){display:none}${styles}`,
);
const encryption: ChatOptions["encryption"] = async (host) => (await import("./e2ee.js")).encryption(host);

/** Says why there is no chat. */
function Obstacle({ text }: { text: TextKey }): ReactElement {
  return (
    <p className="instead" role="status">
      {useTexts()(text)}
    </p>
  );
}

/** It is null for a text that is no id. */
function readId(text: string): bigint | null {
  try {
    return toId(text);
  } catch (error) {
    console.warn("<chatd-chat> cannot open its conversation:", error);
    return null;
  }
}

class ChatElement extends HTMLElement {
  static readonly observedAttributes = [
    "url",
    "token",
    "user",
    "conversation",
    "to",
    "invitation",
    "single",
    "compact",
    "locale",
    "theme",
    "encryption",
    "picture-hosts",
  ];
  readonly #shadow = this.attachShadow({ mode: "open" });
  readonly #properties: Partial<Pick<ChatOptions & Options, (typeof PROPERTIES)[number]>> = {};
  #root: Root | undefined;

  constructor() {
    super();
    this.#shadow.adoptedStyleSheets = [sheet];
    for (const name of PROPERTIES) {
      const set = (value: unknown): void => (Object.assign(this.#properties, { [name]: value }), this.#update());
      // The page may have set the property before this script ran.
      set(Reflect.get(this, name));
      Object.defineProperty(this, name, { get: () => this.#properties[name], set });
    }
  }

  connectedCallback(): void {
    this.#update();
  }

  disconnectedCallback(): void {
    this.#update();
  }

  attributeChangedCallback(): void {
    this.#update();
  }

  /** Changes that a script makes together take effect together, and moving the element keeps its client. */
  #update(): void {
    queueMicrotask(() => (this.#root ??= createRoot(this.#shadow)).render(this.isConnected && this.#chat()));
  }

  #chat(): ReactElement {
    const read = (name: string): string | undefined => this.getAttribute(name)?.trim() || undefined;
    const { token = read("token"), texts, fields } = this.#properties;
    const look = { texts, locale: read("locale"), theme: read("theme") as Options["theme"], style: { height: "100%" } };
    const id = read("conversation");
    const conversation = id ? readId(id) : read("to");
    const obstacle = (text: TextKey): ReactElement => (
      <Frame {...look}>
        <Obstacle text={text} />
      </Frame>
    );
    if (!token) return obstacle("connection.noToken");
    const url = new URL(read("url") ?? import.meta.url.replace(/[^/]*$/, ""), location.href).href;
    const user = read("user") ?? (typeof token === "string" ? readToken(token).owner : undefined);
    const isEncrypting = this.hasAttribute("encryption");
    const Part = this.hasAttribute("single") ? Conversation : Chat;
    const onNavigate = (detail: Place): void => void this.dispatchEvent(new CustomEvent("navigate", { detail }));
    return (
      <ChatProvider
        key={String(isEncrypting)}
        {...{ url, token }}
        storage={user ? browserStorage(`${url} ${user}`) : undefined}
        encryption={isEncrypting ? encryption : undefined}
        pictureHosts={read("picture-hosts")?.split(/[\s,]+/)}
        deviceName={deviceName()}
        cache
      >
        {conversation === null ? (
          obstacle("error.noConversation")
        ) : (
          <Part
            {...{ ...look, fields, onNavigate, conversation }}
            invitation={this.hasAttribute("invitation")}
            compact={this.hasAttribute("compact")}
          />
        )}
      </ChatProvider>
    );
  }
}

if (!customElements.get("chatd-chat")) customElements.define("chatd-chat", ChatElement);
