/** The parts whose markup depends on the page around the chat: links, landmarks, headings and the app's own renderings. */

import { Component, type HTMLAttributes, type MouseEvent, type ReactElement, type ReactNode } from "react";
import { useModel } from "../model.js";
import type { Place, Renderer } from "../options.js";

type Attributes = HTMLAttributes<HTMLElement>;

/** Goes to a place. It is a link if the app has URLs for places, and otherwise a button. */
export function Link({ to, ...attributes }: Attributes & { to: Place }): ReactElement {
  const { options, go } = useModel();
  if (!options.linkTo) return <button type="button" {...attributes} onClick={() => go(to)} />;
  const onClick = (event: MouseEvent): void => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    go(to);
  };
  return <a {...attributes} href={options.linkTo(to)} onClick={onClick} />;
}

/** Within an app's page it is only a group, because a page must not repeat a landmark. */
export function Landmark({
  as: Tag = "section",
  ...attributes
}: Attributes & { as?: "main" | "nav" | "section" }): ReactElement {
  return useModel().options.fullPage ? <Tag {...attributes} /> : <div {...attributes} role="group" />;
}

export function Title({ children }: { children: ReactNode }): ReactElement {
  const Tag = useModel().options.fullPage ? "h1" : "h2";
  return (
    <Tag className="title" dir="auto">
      {children}
    </Tag>
  );
}

/** The style sheet skips what is within `chatd-app`, and applies again within `chatd-own`. */
export function Replaceable<Value>(props: {
  render: Renderer<Value> | undefined;
  value: Value;
  children: ReactNode;
}): ReactElement {
  let custom: ReactNode;
  try {
    custom = props.render?.(props.value, <span className="chatd-own">{props.children}</span>);
  } catch (error) {
    // The sender chooses the content, and must not be able to unmount the app.
    console.error(error);
  }
  return custom === undefined ? (
    <>{props.children}</>
  ) : (
    <Boundary fallback={props.children}>
      <span className="chatd-app">{custom}</span>
    </Boundary>
  );
}

/** Shows the fallback once its children have thrown an exception. */
class Boundary extends Component<{ fallback: ReactNode; children: ReactNode }> {
  override state = { hasFailed: false };

  static getDerivedStateFromError(): object {
    return { hasFailed: true };
  }

  override render(): ReactNode {
    return this.state.hasFailed ? this.props.fallback : this.props.children;
  }
}
