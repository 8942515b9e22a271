"""R131 to R134: what a search finds, its queries, and its pages."""

from typing import Any

from chat.session import Session
from rules.case import World, rule
from rules.steps import event_with_id, eventually, new_group, op

CAPABILITIES = ["search", "edits", "channels", "permissions"]


async def pages(session: Session, query: str, **fields: Any) -> list[Any]:
    """Returns all pages of a search, from all of its logs."""
    result, cursors = [], [b""]
    while cursors:
        page = await session.request(search={"query": query, "cursor": cursors.pop(), **fields})
        cursors.extend([*page.others, page.next] if page.more else page.others)
        result.append(page)
    return result


async def found(session: Session, query: str, **fields: Any) -> list[str]:
    """Returns the sorted texts and file names of the results."""
    events = [event for page in await pages(session, query, **fields) for event in page.events]
    contents = [event.message.content for event in events]
    return sorted(content.text or content.media.name for content in contents)


@rule("R131")
async def a_search_finds_the_current_texts_and_files_of_own_conversations(world: World) -> None:
    group, alice, bob = await new_group(world, "alice", "bob", capabilities=CAPABILITIES)
    assert "search" in bob.welcome.capabilities
    to = {"group": group}
    edited, deleted, hidden = [
        {"conversation": group, "msgId": (await alice.send(to, f"plan {word}")).msgId}
        for word in ("draft", "deleted", "hidden")
    ]
    await alice.request(edit=op(alice, **edited, content={"text": "plan final"}))
    await alice.request(delete=op(alice, **deleted, forEveryone=True))
    await event_with_id(bob, (await bob.request(delete=op(bob, **hidden))).msgId)
    file = {"url": "https://example.com/1", "name": "plan.pdf", "caption": "the budget"}
    await alice.send(bob.name, "", content={"media": file})
    await alice.send(bob.name, "", content={"custom": {"type": "plan", "data": b"plan"}})
    await eventually(lambda: found(bob, "plan"), lambda it: it == ["plan final", "plan.pdf"])
    assert await found(bob, "draft") == []
    assert await found(bob, "budget") == await found(bob, "", attachments=True) == ["plan.pdf"]
    assert await found(bob, "plan", conversation=group) == ["plan final"]
    assert await found(bob, "plan", sender=bob.user) == []
    carol = await world.session("carol", capabilities=CAPABILITIES)
    assert await found(carol, "plan", conversation=group) == []


@rule("R132")
async def terms_match_the_start_of_words_without_case_and_accents(world: World) -> None:
    alice = await world.session("alice", capabilities=CAPABILITIES)
    cafe, cafeteria, tokyo = "Café, au lait!", "au cafeteria", "明日は東京へ"
    for text in (cafe, cafeteria, tokyo):
        await alice.send(alice.name, text)
    for query, texts in {
        "CAFE": [cafe, cafeteria],
        "lait caf": [cafe],
        "afe": [],
        '"cafe"': [cafe],
        '"cafe au"': [cafe],
        '"lait au"': [],
        "東京": [tokyo],
    }.items():
        assert await found(alice, query) == texts, query


@rule("R133")
async def a_query_needs_a_word_and_has_limits(world: World) -> None:
    alice = await world.session("alice", capabilities=CAPABILITIES)
    await alice.send(alice.name, "note")
    for query in ("", " ?! "):
        assert await alice.refusal(search={"query": query}) == "INVALID_ARGUMENT"
    assert await found(alice, "", sender=alice.user) == ["note"]
    for longest, more in (("a" * 512, "a"), ("a " * 32, "a")):
        assert await found(alice, longest) == []
        assert await alice.refusal(search={"query": longest + more}) == "LIMIT_EXCEEDED"


@rule("R134")
async def pages_cover_the_inbox_channels_and_earlier_history_with_the_newest_first(
    world: World,
) -> None:
    names = ("alice", "bob")
    channel, alice, bob = await new_group(world, *names, capabilities=CAPABILITIES, channel=True)
    creation = op(alice, name="open", permissions={"earlierHistory": True})
    group = (await alice.request(groupCreate=creation)).group
    await alice.send({"group": group}, "word earlier")
    added = await alice.request(groupAdd=op(alice, group=group, members=[bob.name]))
    await event_with_id(bob, added.msgId)
    await alice.send({"group": channel}, "word in a channel")
    ids = [(await alice.send(bob.name, f"word {number}")).msgId for number in range(3)]
    first, *rest = await pages(bob, "word", limit=2)
    assert [event.msgId for event in first.events] == [ids[2], ids[1]]
    assert first.more and first.scanned and not first.others
    later = [event.message.content.text for page in rest for event in page.events]
    assert later == ["word 0", "word in a channel", "word earlier"]
    assert all(len(page.events) <= 2 for page in rest)
    texts = ["word 0", "word 1", "word 2", "word earlier", "word in a channel"]
    assert await found(bob, "word", limit=2) == texts
