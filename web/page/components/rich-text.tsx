/** A message's text with its links, formatting and mentions. */

import type { ComponentChildren, VNode } from "preact";
import { useMemo } from "preact/hooks";
import { parseText, type Span } from "../../sdk/text.js";
import { useModel } from "../model.js";

export function RichText({ text, mentions }: { text: string; mentions: readonly bigint[] }): VNode {
  const model = useModel();
  const names = mentions.map((id) => model.people.profile(id)?.name ?? "");
  const me = model.client.me?.name;
  return useMemo(() => <>{parseText(text, names).map((span) => show(span, me))}</>, [text, names.join("\n"), me]);
}

function show({ text, href, mention, code, bold, italic, strike }: Span, me: string | undefined): ComponentChildren {
  let node: ComponentChildren = text;
  if (code)
    node = (
      <code class={code === "block" ? code : undefined} dir="ltr">
        {node}
      </code>
    );
  if (mention) node = <bdi class={`mention ${mention === me ? "me" : ""}`}>{node}</bdi>;
  if (href)
    node = (
      <a href={href} dir="ltr" target="_blank" rel="noreferrer">
        {node}
      </a>
    );
  if (bold) node = <strong>{node}</strong>;
  if (italic) node = <em>{node}</em>;
  return strike ? <s>{node}</s> : node;
}
