"""R135 to R141: threads, pins and mentions."""

import asyncio
from typing import Any

from chat.connection import PATIENCE_S
from chat.session import Session, new_device
from rules.case import World, rule
from rules.encryption import ciphertext, encrypted_group
from rules.push import with_web_push
from rules.steps import event_with_id, eventually, new_group, op, outcome

CAPABILITIES = ["threads", "pins", "mentions", "edits", "permissions", "moderation"]


async def team(world: World) -> list[Any]:
    """Returns a group, its owner Alice, and its members Bob and Carol."""
    return await new_group(world, "alice", "bob", "carol", capabilities=CAPABILITIES)


async def post(session: Session, group: int, text: str, **fields: Any) -> int:
    return int((await session.send({"group": group}, text, **fields)).msgId)


def on(session: Session, group: int, msg_id: int, **fields: Any) -> dict[str, Any]:
    return op(session, conversation=group, msgId=msg_id, **fields)


@rule("R135")
async def a_reply_is_an_ordinary_message_that_names_its_root(world: World) -> None:
    group, alice, bob, _ = await team(world)
    assert {"threads", "pins", "mentions"} <= set(bob.welcome.capabilities)
    root = await post(alice, group, "root")
    first = await post(bob, group, "first", thread=root)
    await alice.request(delete=on(alice, group, root, forEveryone=True))
    second = await post(bob, group, "second", thread=root, replyTo=first)
    for reply, parent in ((first, root), (second, first)):
        message = (await event_with_id(alice, reply)).message
        assert (message.thread, message.replyTo) == (root, parent)
    assert (await alice.request(conversations={})).conversations[0].unread == 2
    assert await outcome(post(bob, group, "nested", thread=first)) == "INVALID_ARGUMENT"
    dave = await world.session("dave")
    await alice.request(groupAdd=op(alice, group=group, members=[dave.name]))
    assert await outcome(post(dave, group, "late", thread=root)) == "NOT_FOUND"


@rule("R135")
async def an_encrypted_reply_names_only_its_thread(world: World) -> None:
    group, alice, bob = await encrypted_group(world)
    root = (await alice.request(send=ciphertext(alice, group, 1))).msgId
    reply = await bob.request(send={**ciphertext(bob, group, 1), "thread": root})
    message = (await event_with_id(alice, reply.msgId)).message
    assert (message.thread, message.replyTo) == (root, 0)


@rule("R136")
async def threads_are_listed_with_their_replies(world: World) -> None:
    group, alice, bob, _ = await team(world)
    old, new = [await post(alice, group, text) for text in ("old", "new")]
    await post(bob, group, "only", thread=new)
    kept, hidden, deleted = [await post(bob, group, text, thread=old) for text in "abc"]
    await bob.request(delete=on(bob, group, deleted, forEveryone=True))
    await alice.request(delete=on(alice, group, hidden))

    async def listed(**fields: Any) -> Any:
        return (await alice.request(threads={"conversation": group, **fields})).threads

    assert [(one.root, one.replies) for one in await listed()] == [(new, 1), (old, 2)]
    assert [one.root for one in await listed(after=old)] == [new]
    # Alice's shard tells the group's home of the hidden reply after its SENT.
    await eventually(
        lambda: listed(before=new), lambda found: [one.lastReply.msgId for one in found] == [kept]
    )
    thread = {"conversation": group, "root": old}
    page = await bob.request(thread={**thread, "after": 0, "limit": 2})
    assert (page.root.msgId, [one.msgId for one in page.events]) == (old, [kept, hidden])
    (last,) = (await bob.request(thread={**thread, "after": page.next})).events
    assert page.more and last.deleted
    dave = await world.session("dave")
    assert await dave.refusal(thread=thread) == "NOT_MEMBER"
    await alice.request(groupAdd=op(alice, group=group, members=[dave.name]))
    assert await dave.refusal(thread=thread) == "NOT_FOUND"
    assert not (await dave.request(threads={"conversation": group})).threads


@rule("R137")
async def a_thread_is_unread_only_for_those_who_take_part(world: World) -> None:
    group, alice, bob, carol = await team(world)
    root = await post(alice, group, "root")

    async def unread() -> list[int]:
        request = {"conversation": group}
        pages = [await one.request(threads=request) for one in (alice, bob, carol)]
        return [page.threads[0].unread for page in pages]

    first = await post(bob, group, "first", thread=root)
    assert await unread() == [1, 0, 0]
    await post(bob, group, "second", thread=root, mentions=[carol.user])
    assert await unread() == [2, 0, 1]
    await alice.request(threadMark={"conversation": group, "root": root, "seenUpTo": first})
    third = await post(carol, group, "third", thread=root)
    assert await unread() == [2, 1, 0]
    await event_with_id(alice, third)
    assert (await alice.request(conversations={})).conversations[0].unread == 3


@rule("R138")
async def a_pin_needs_its_permission_and_reaches_everyone(world: World) -> None:
    group, alice, bob, carol = await team(world)
    message = await post(bob, group, "important")
    assert await bob.refusal(pin=on(bob, group, message)) == "NOT_ALLOWED"
    change = op(alice, group=group, permissions={"pin": "ALLOWED_MEMBERS"})
    await alice.request(groupConfigure=change)
    for remove in (False, True):
        pin = on(bob, group, message, remove=remove)
        operation = (await event_with_id(carol, (await bob.request(pin=pin)).msgId)).operation
        assert (operation.target, operation.WhichOneof("kind")) == (message, "pinned")
        assert operation.pinned.removed == remove and (await bob.request(pin=pin)).duplicate
    await alice.request(groupSanction=op(alice, group=group, user={"name": bob.name}))
    assert await bob.refusal(pin=on(bob, group, message)) == "MUTED"


@rule("R138")
async def a_conversation_takes_fifty_pins(world: World) -> None:
    alice = await world.session("alice", capabilities=CAPABILITIES)
    *ids, last = [
        sent.msgId
        for sent in await asyncio.gather(*(alice.send(alice.name, "note") for _ in range(51)))
    ]
    await asyncio.gather(*(alice.request(pin=on(alice, alice.user, one)) for one in ids))
    assert await alice.refusal(pin=on(alice, alice.user, last)) == "LIMIT_EXCEEDED"
    await alice.request(pin=on(alice, alice.user, ids[0], remove=True))
    await alice.request(pin=on(alice, alice.user, last))


@rule("R139")
async def pins_show_the_current_messages_that_the_user_can_see(world: World) -> None:
    group, alice, bob, _ = await team(world)
    edited, deleted = [await post(alice, group, text) for text in ("draft", "wrong")]
    for message in (edited, deleted):
        await alice.request(pin=on(alice, group, message))
    await alice.request(edit=on(alice, group, edited, content={"text": "final"}))
    await alice.request(delete=on(alice, group, deleted, forEveryone=True))
    (pin,) = (await bob.request(pins={"conversation": group})).pins
    assert (pin.msgId, pin.pinnedBy) == (edited, alice.user)
    assert pin.event.message.content.text == "final"
    dave = await world.session("dave")
    assert await dave.refusal(pins={"conversation": group}) == "NOT_MEMBER"
    await alice.request(groupAdd=op(alice, group=group, members=[dave.name]))
    assert not (await dave.request(pins={"conversation": group})).pins


@rule("R140")
async def the_list_counts_unread_messages_that_mention_the_user_now(world: World) -> None:
    group, alice, bob, _ = await team(world)

    async def mentions_after(msg_id: int) -> int:
        await event_with_id(bob, msg_id)
        return int((await bob.request(conversations={})).conversations[0].mentions)

    first, second = [await post(alice, group, text, mentions=[bob.user]) for text in "ab"]
    third = await post(alice, group, "c")
    assert await mentions_after(third) == 2
    for message, mentions, count in ((third, [bob.user], 3), (second, [], 2)):
        edit = on(alice, group, message, content={"text": "edited"}, mentions=mentions)
        assert await mentions_after((await alice.request(edit=edit)).msgId) == count
    await bob.tell(mark={"conversation": group, "seenUpTo": first})
    await eventually(
        lambda: bob.request(conversations={}), lambda page: page.conversations[0].mentions == 1
    )


@rule("R141")
async def a_mention_is_notified_in_a_muted_group_unless_mentions_are_muted(world: World) -> None:
    service = await with_web_push(world)
    names = ("bob", "carol", "dave")
    group, alice, bob, carol, dave = await new_group(world, "alice", *names, capabilities=[])
    for name, session in zip(names, (bob, carol, dave), strict=True):
        phone = await world.session(name, device=new_device())
        await phone.request(pushSubscribe=service.subscription(name))
        await session.request(accountDataSet={"conversation": group, "key": "muted", "value": b"1"})
    for session, scope in ((carol, group), (dave, 0)):
        setting = {"conversation": scope, "key": "mute_mentions", "value": b"1"}
        await session.request(accountDataSet=setting)
    await post(alice, group, "no mention")
    mention = await post(alice, group, "mention", mentions=[bob.user, carol.user, dave.user])
    # A wrong notification would be sent no later than that of a later message.
    expected: dict[str, set[int]] = {}
    for name, session in zip(names, (bob, carol, dave), strict=True):
        await event_with_id(session, mention)
        expected[name] = {(await alice.send(session.name, "direct")).msgId}
    expected["bob"].add(mention)
    async with asyncio.timeout(PATIENCE_S), service.changed:
        await service.changed.wait_for(
            lambda: all(ids <= service.notified[name] for name, ids in expected.items())
        )
    assert service.notified == expected
