/** The dialog for a conversation: mute, pin and archive, blocking, and the members of a group. */

import { useEffect, useState, type ReactElement } from "react";
import { isOpaque } from "../../directory.js";
import { may, type Conversation, type Group, type Member, type Page, type Role } from "../../index.js";
import { useModel } from "../model.js";
import { explain } from "../problems.js";
import { useTexts } from "../texts.js";
import { Avatar } from "../widgets/avatar.js";
import { IconButton } from "../widgets/icon.js";
import { useMembers } from "../widgets/mentions.js";
import { useNameField } from "../widgets/name-field.js";
import { Dialog, Form, Switch, useWork, type Work } from "./dialog.js";
import { MentionSwitch } from "./mention-switch.js";
import { JoinLink, Permissions } from "./permissions.js";
import { PictureField } from "./picture-field.js";
import { Restrict, Sanctions } from "./sanctions.js";

const ROLES: readonly Role[] = ["member", "admin", "owner"];
const FLAGS = ["muted", "pinned", "archived"] as const;
const FOUND_MEMBERS = 50;

export function Details(props: {
  conversation: Conversation;
  title: string;
  group?: Group;
  onClose: () => void;
}): ReactElement {
  const t = useTexts();
  const { conversation, title, group, onClose } = props;
  const { id, kind } = conversation;
  const model = useModel();
  const work = useWork();
  const peer = model.account.peerOf(conversation);
  const link = model.options.linkTo?.({ conversation: id, invitation: true });
  const leave = async (): Promise<void> => {
    const back = group?.permissions?.open ? "link" : group?.permissions?.add === "members" ? "member" : "admin";
    const losses = [t(`leave.back.${back}`, { name: title })];
    if (
      !(await model.confirm({
        title: kind === "channel" ? t("leave.channelQuestion") : t("leave.groupQuestion"),
        losses,
        action: t("leave.action"),
      }))
    )
      return;
    await model.client.leaveGroup(id);
    onClose();
  };
  return (
    <Dialog title={title} work={work} onClose={onClose}>
      {peer && !isOpaque(peer.name) && <p className="muted">{t("user.userName", { name: peer.name })}</p>}
      {model.has("accounts") &&
        FLAGS.map((flag) => (
          <Switch
            key={flag}
            label={t(`flag.${flag}`)}
            hint={t(`flag.hint.${flag}`)}
            isOn={conversation[flag]}
            onChange={(isOn) => work.run(() => model.client.setFlags(id, { [flag]: isOn }))}
          />
        ))}
      {conversation.muted && kind !== "direct" && !conversation.encrypted && !model.client.mutesMentions(0n) && (
        <MentionSwitch conversation={id} hint={t("mentions.conversationHint")} work={work} />
      )}
      {peer && peer.id !== model.client.me?.id && model.has("edits") && (
        <Switch
          label={t("block.action")}
          hint={t("block.hint")}
          isOn={model.account.blocked.has(peer.id)}
          onChange={(isOn) => work.run(() => model.account.setBlocked(peer.id, isOn))}
        />
      )}
      {group && !peer && model.has("permissions") && may(group, "manage") && <Permissions group={group} work={work} />}
      {group?.permissions?.open && link && <JoinLink link={new URL(link, location.href).href} />}
      {group && !peer && <Members group={group} work={work} />}
      {group && !peer && (
        <button className="button danger" onClick={() => work.run(leave)}>
          {kind === "channel" ? t("leave.channel") : t("leave.group")}
        </button>
      )}
    </Dialog>
  );
}

function Members({ group, work }: { group: Group; work: Work }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client } = model;
  const [page, setPage] = useState<Page<Member, Uint8Array>>({ items: [], next: undefined });
  const { id, myRole } = group;
  // The conversation pane reads the group again after each of its changes.
  useEffect(() => void client.members(id).then(setPage, () => undefined), [group]);

  const loadMore = async (): Promise<void> => {
    const { items, next } = await client.members(id, page.next);
    setPage({ items: [...page.items, ...items], next });
  };
  const [query, setQuery] = useState("");
  const directory = useMembers(id, query !== "");
  const byRoleAndName = (one: Member, other: Member): number =>
    ROLES.indexOf(other.role) - ROLES.indexOf(one.role) ||
    model.nameOf(one.id, one.name).localeCompare(model.nameOf(other.id, other.name));
  const shown =
    query && directory ? directory.matching(query).slice(0, FOUND_MEMBERS) : page.items.toSorted(byRoleAndName);
  const added = useNameField(
    t("members.toAdd"),
    true,
    page.items.map(({ name }) => name),
  );
  const add = async (names: string[]): Promise<void> => {
    if (names.length === 0 || (!group.encrypted && !(await model.confirmNames(names)))) return;
    await client.addMembers(id, names);
    added.clear();
  };
  const remove = async (member: Member, name: string): Promise<void> => {
    const losses = [t("members.removeLoss", { name, group: group.name })];
    if (await model.confirm({ title: t("members.removeQuestion"), losses, action: t("members.remove") }))
      await client.removeMembers(id, [member.id]);
  };
  const [restricted, setRestricted] = useState<Member>();
  const [changes, setChanges] = useState(0);
  const moderates = model.has("moderation") && may(group, "moderate");
  const outranks = (member: Member): boolean =>
    member.id !== client.me?.id && (myRole === "owner" || member.role === "member");
  const mayRemove = (member: Member): boolean => may(group, "remove") && outranks(member);

  return (
    <>
      {may(group, "rename") && model.has("extras") && (
        <PictureField owner={id} name={group.name} url={group.avatarUrl} mayChange work={work} />
      )}
      {may(group, "rename") && (
        <Form className="inline" onSubmit={(field) => work.run(() => client.renameGroup(id, field("name")))}>
          <input name="name" aria-label={t("conversation.name")} dir="auto" defaultValue={group.name} required />
          <button className="button">{t("conversation.rename")}</button>
        </Form>
      )}
      <h3>{t("members.count", { count: group.memberCount })}</h3>
      {may(group, "add") && (
        <Form onSubmit={() => work.run(() => add(added.names))}>
          {added.element}
          <button className="button">{t("members.add")}</button>
        </Form>
      )}
      <input
        aria-label={t("members.find")}
        placeholder={t("members.find")}
        dir="auto"
        value={query}
        onChange={(event) => setQuery(event.currentTarget.value)}
      />
      {query && !directory?.loaded && (
        <p className="muted" role="status">
          {directory?.error ? explain(t, directory.error) : t("search.busy")}
        </p>
      )}
      <ul className="items members">
        {shown.map((member) => {
          const name = model.nameOf(member.id, member.name);
          return (
            <li key={member.id}>
              <Avatar id={member.id} name={name} />
              <span className="lines">
                <strong>
                  <bdi>{name}</bdi>
                </strong>
                {name !== member.name && !isOpaque(member.name) && <span className="muted">{member.name}</span>}
              </span>
              {may(group, "manage") && member.id !== client.me?.id ? (
                <select
                  aria-label={t("members.role", { name })}
                  value={member.role}
                  onChange={({ currentTarget: { value } }) =>
                    work.run(() => client.setRole(id, member.id, value as Role))
                  }
                >
                  {ROLES.map((role) => (
                    <option key={role} value={role}>
                      {t(`role.${role}`)}
                    </option>
                  ))}
                </select>
              ) : (
                <span className="muted">{t(`role.${member.role}`)}</span>
              )}
              {moderates && outranks(member) && (
                <IconButton
                  icon="shield"
                  label={t("sanctions.title", { name })}
                  onClick={() => setRestricted(member)}
                />
              )}
              {mayRemove(member) && (
                <IconButton
                  icon="close"
                  label={t("common.removeNamed", { name })}
                  onClick={() => work.run(() => remove(member, name))}
                />
              )}
            </li>
          );
        })}
      </ul>
      {page.next && !query && (
        <button className="button quiet" disabled={work.isBusy} onClick={() => work.run(loadMore)}>
          {t("common.showMore")}
        </button>
      )}
      {moderates && <Sanctions group={group} changes={changes} work={work} />}
      {moderates && restricted && (
        <Restrict
          group={group}
          member={restricted}
          onDone={() => setChanges((count) => count + 1)}
          onClose={() => setRestricted(undefined)}
        />
      )}
    </>
  );
}
