"""R144 to R149: single conversations, the unread total, unread threads and who has reacted."""

from typing import Any

from chat.session import Session
from rules.case import World, rule
from rules.encryption import ciphertext, encrypted_group
from rules.steps import event_with_id, eventually, op, outcome
from rules.threads import on, post, team


async def unread_threads(session: Session) -> list[tuple[int, int]]:
    page = await session.request(unreadThreads={})
    return [(one.thread.root, one.thread.unread) for one in page.threads]


@rule("R144")
async def only_the_named_conversations_are_listed(world: World) -> None:
    group, alice, bob, carol = await team(world)
    assert "lookups" in alice.welcome.capabilities
    await bob.send({"name": alice.name}, "hello")
    page = await alice.request(conversations={"only": [group, carol.welcome.user]})
    assert [one.conversation for one in page.conversations] == [group] and not page.more
    for count, expected in ((100, "OK"), (101, "LIMIT_EXCEEDED")):
        assert await outcome(alice.request(conversations={"only": [group] * count})) == expected


@rule("R145")
async def the_unread_total_omits_archived_conversations(world: World) -> None:
    group, alice, bob, _ = await team(world)
    await bob.send({"name": alice.name}, "hello")
    await post(bob, group, "one")
    await event_with_id(alice, await post(bob, group, "two"))
    total = await alice.request(unread={})
    assert (total.messages, total.conversations) == (3, 2)
    await alice.request(accountDataSet={"conversation": group, "key": "archived", "value": b"1"})
    assert (await alice.request(unread={})).messages == 1


@rule("R146", "R147")
async def a_thread_is_unread_until_it_is_marked_or_left(world: World) -> None:
    group, alice, bob, carol = await team(world)
    old, new = [await post(bob, group, text) for text in ("old", "new")]
    *_, last = [await post(alice, group, "reply", thread=root) for root in (new, old, old)]
    assert await unread_threads(bob) == [(new, 1), (old, 2)]
    assert await unread_threads(carol) == []
    assert await outcome(bob.request(unreadThreads={"cursor": b"x"})) == "INVALID_ARGUMENT"
    await bob.request(threadMark={"conversation": group, "root": old, "seenUpTo": last})
    assert await unread_threads(bob) == [(new, 1)]
    await bob.request(groupLeave=op(bob, group=group))
    assert await unread_threads(bob) == []


@rule("R147")
async def an_encrypted_reply_that_a_block_has_dropped_is_not_unread(world: World) -> None:
    group, alice, bob = await encrypted_group(world)
    old, new = [(await alice.request(send=ciphertext(alice, group, 1))).msgId for _ in range(2)]
    reply = await bob.request(send={**ciphertext(bob, group, 1), "thread": old})
    await event_with_id(alice, reply.msgId)
    await alice.request(block={"user": {"name": bob.name}, "blocked": True})
    await bob.request(send={**ciphertext(bob, group, 1), "thread": new})
    assert await unread_threads(alice) == [(old, 1)]


@rule("R148", "R149")
async def those_who_see_a_message_see_who_has_reacted(world: World) -> None:
    group, alice, bob, carol = await team(world)
    message = await post(alice, group, "news")
    await event_with_id(alice, message)

    async def reactors(session: Session, **fields: Any) -> list[tuple[int, str]]:
        page = await session.request(reactions={"conversation": group, "msgId": message, **fields})
        return [(one.user, one.emoji) for one in page.reactors]

    await bob.request(react=on(bob, group, message, emoji="yes"))
    await carol.request(react=on(carol, group, message, emoji="no"))
    owed = [(bob.welcome.user, "yes"), (carol.welcome.user, "no")]
    await eventually(lambda: reactors(alice), lambda found: found == sorted(owed))
    assert await reactors(alice, emoji="no") == owed[1:]
    assert await outcome(reactors(alice, emoji="x" * 65)) == "INVALID_ARGUMENT"
    assert await outcome(reactors(await world.session("dave"))) == "NOT_FOUND"
    await alice.request(delete=on(alice, group, message, forEveryone=True))
    await eventually(lambda: reactors(alice), lambda found: not found)
