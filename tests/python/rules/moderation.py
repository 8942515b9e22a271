"""R122 to R127: bans, mutes, reports, the hook before sending, and the backend's deletions."""

import asyncio
import json
from typing import Any

from chat.session import Refused, Session
from rules.backend import server_api
from rules.case import World, rule
from rules.machine import HOST
from rules.permissions import configuration, texts
from rules.steps import event_with_id, eventually, op, outcome

CAPABILITIES = ["moderation", "permissions", "edits", "channels"]


async def sign_in(world: World, who: str, **hello: Any) -> Any:
    """Returns a session in an app that no other case shares."""
    token = world.keys.token(sub=world.name(who), app=world.name("app"))
    return await world.session(who, token=token, **{"capabilities": CAPABILITIES, **hello})


async def backend(world: World, method: str, path: str, body: object = None) -> Any:
    return await server_api(world, method, path, body, app=world.name("app"))


async def team(world: World) -> tuple[int, Any, Any]:
    """Returns a group, its owner Alice and its member Bob."""
    alice, bob = await sign_in(world, "alice"), await sign_in(world, "bob")
    state = await alice.request(groupCreate=op(alice, name="team", members=[bob.name]))
    for session in (alice, bob):
        await event_with_id(session, state.msgId)
    return state.group, alice, bob


def sanction(actor: Session, group: int, name: str, **terms: Any) -> dict[str, Any]:
    return {"groupSanction": op(actor, group=group, user={"name": name}, **terms)}


async def error_of(session: Session, **request: Any) -> Any:
    return (await session.frame_of(await session.start(**request))).error


@rule("R122")
async def a_ban_from_the_app_ends_and_refuses_sessions(world: World) -> None:
    alice, bob = await sign_in(world, "alice"), await sign_in(world, "bob")
    older = await sign_in(world, "bob", device=7, capabilities=[])
    ban = f"/users/{bob.name}/sanctions/ban"
    await backend(world, "PUT", ban, {"reason": "spam", "duration_seconds": 3600})
    error = await bob.ended_with("BANNED")
    assert "spam" in error.message
    assert 3_500_000 < error.retryAfterMs <= 3_600_000
    await older.ended_with("BAD_TOKEN")
    assert await outcome(sign_in(world, "bob")) == "BANNED"
    await alice.send(bob.name, "kept")
    await backend(world, "DELETE", ban)
    bob = await sign_in(world, "bob")
    assert texts(await bob.request(history={"conversation": alice.user})) == ["kept"]


@rule("R123")
async def a_muted_user_adds_nothing_but_reads_deletes_and_reports(world: World) -> None:
    group, alice, bob = await team(world)
    theirs = await alice.send({"group": group}, "hello")
    for place in (f"/groups/{group}/members/{bob.name}", f"/users/{bob.name}"):
        first = bob.message({"group": group}, "first")
        own = {"conversation": group, "msgId": (await bob.request(send=first)).msgId}
        await backend(world, "PUT", f"{place}/sanctions/mute", {"duration_seconds": 3600})
        await bob.request(groupGet={"group": group})
        for request in (
            {"send": bob.message({"group": group}, "again")},
            {"edit": op(bob, **own, content={"text": "changed"})},
            {"react": op(bob, **own, emoji="👍")},
            {"floorRequest": {"conversation": group}},
        ):
            error = await error_of(bob, **request)
            assert Refused(error).name == "MUTED"
            assert 3_500_000 < error.retryAfterMs <= 3_600_000
        elsewhere = await outcome(bob.send(alice.name, "direct"))
        assert elsewhere == ("MUTED" if place.startswith("/users") else "OK")
        assert (await bob.request(send=first)).duplicate
        assert "hello" in texts(await bob.request(history={"conversation": group}))
        await bob.request(delete=op(bob, **own, forEveryone=True))
        await bob.request(report={"conversation": group, "msgId": theirs.msgId})
        await backend(world, "DELETE", f"{place}/sanctions/mute")


@rule("R124")
async def an_owner_bans_and_mutes_in_a_group(world: World) -> None:
    group, alice, bob = await team(world)
    await alice.request(**configuration(alice, group, open=True))
    assert await bob.refusal(**sanction(bob, group, alice.name)) == "NOT_ALLOWED"
    assert await bob.refusal(sanctions={"group": group}) == "NOT_ALLOWED"
    assert await alice.refusal(**sanction(alice, group, alice.name)) == "INVALID_ARGUMENT"
    before = await alice.request(groupGet={"group": group})
    muted = await alice.request(**sanction(alice, group, bob.name, reason="loud"))
    assert muted.groupSeq == before.groupSeq, "a mute is no event"
    banned = await alice.request(**sanction(alice, group, bob.name, ban=True, reason="spam"))
    removal = (await event_with_id(bob, banned.msgId)).groupChange
    assert (banned.members, [one.user for one in removal.members]) == (1, [bob.user])
    listed = (await alice.request(sanctions={"group": group})).sanctions
    assert {(one.user, one.ban, one.reason) for one in listed} == {
        (bob.user, False, "loud"),
        (bob.user, True, "spam"),
    }
    addition = op(alice, group=group, members=[world.name("carol"), bob.name])
    assert await alice.refusal(groupAdd=addition) == "BANNED"
    assert await bob.refusal(groupJoin=op(bob, group=group)) == "BANNED"
    await alice.request(**sanction(alice, group, bob.name, ban=True, lift=True))
    assert (await bob.request(groupJoin=op(bob, group=group))).members == 2
    assert await outcome(bob.send({"group": group}, "back")) == "MUTED"
    await backend(world, "PUT", f"/groups/{group}/members/{bob.name}/sanctions/mute")
    assert await alice.refusal(**sanction(alice, group, bob.name, lift=True)) == "NOT_ALLOWED"


@rule("R125")
async def a_report_keeps_the_message_for_the_backend(world: World) -> None:
    group, alice, bob = await team(world)
    carol = await sign_in(world, "carol")
    target = {"conversation": group, "msgId": (await alice.send({"group": group}, "insult")).msgId}
    assert await alice.refusal(report=target) == "INVALID_ARGUMENT"
    assert await carol.refusal(report=target) == "NOT_MEMBER"
    assert await bob.refusal(report={**target, "msgId": target["msgId"] + 1}) == "NOT_FOUND"
    await bob.request(groupLeave=op(bob, group=group))
    await bob.request(report={**target, "reason": "rude", "content": {"text": "invented"}})
    await alice.request(delete=op(alice, **target, forEveryone=True))
    await bob.request(report={**target, "reason": "repeated"})
    (report,) = (await backend(world, "GET", "/reports"))["items"]
    assert (report["reason"], report["content"]) == ("rude", {"text": "insult"})
    assert (report["author"]["name"], report["verified"]) == (alice.name, True)


async def serve_hook(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answers one call of the hook according to the message's thread or a word in it."""
    _, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().splitlines()
    headers = dict(line.lower().split(": ", 1) for line in lines)
    question = await reader.readexactly(int(headers["content-length"]))
    answers = {
        b'"spam"': {"action": "reject", "reason": "no advertising"},
        b'"rude"': {"action": "replace", "content": {"text": "***"}},
        b'"crash"': {},
    }
    answer = next((it for word, it in answers.items() if word in question), {"action": "allow"})
    if thread := json.loads(question)["data"].get("thread"):
        answer = {"action": "replace", "content": {"text": f"in {thread}"}}
    body = json.dumps(answer)
    head = f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    writer.write((head + body).encode())
    writer.close()


@rule("R126")
async def the_hook_allows_replaces_rejects_or_holds_back(world: World) -> None:
    server = await asyncio.start_server(serve_hook, HOST, 0)
    world.cleanup.callback(server.close)
    group, alice, bob = await team(world)
    to = {"group": group}
    hook = {
        "url": f"http://{HOST}:{server.sockets[0].getsockname()[1]}/",
        "events": ["message.before_send"],
        "timeout_ms": 5000,
        "fail_closed": True,
    }
    await backend(world, "PUT", "/webhooks/filter", hook)

    async def send_spam() -> Any:
        """A node that does not know the hook yet answers UNAVAILABLE, which needs a retry."""
        spam = bob.message(bob.name, "spam")
        return await eventually(
            lambda: outcome(bob.request(send=spam)), lambda it: it != "UNAVAILABLE"
        )

    await eventually(send_spam, lambda it: it == "REJECTED")
    started = [await bob.start(send=bob.message(to, text)) for text in ("one", "rude", "three")]
    sent = [await bob.finish(answer) for answer in started]
    assert [one.msgId for one in sent] == sorted(one.msgId for one in sent)
    assert (await event_with_id(bob, sent[1].msgId)).message.content.text == "***"
    edit = op(bob, conversation=group, msgId=sent[0].msgId, content={"text": "spam"})
    error = await error_of(bob, edit=edit)
    assert (Refused(error).name, error.message) == ("REJECTED", "no advertising")
    error = await error_of(bob, send=bob.message(to, "crash"))
    assert (Refused(error).name, error.retryable) == ("UNAVAILABLE", True)
    page = await bob.request(history={"conversation": group, "after": 0})
    assert texts(page) == ["one", "***", "three"]
    root = sent[0].msgId
    reply = (await event_with_id(bob, (await alice.send(to, "reply", thread=root)).msgId)).message
    assert (reply.content.text, reply.thread) == (f"in {root}", root)


@rule("R127")
async def the_backend_edits_and_deletes_messages_and_groups(world: World) -> None:
    group, alice, bob = await team(world)
    start = bob.where
    one, two = [(await bob.send({"group": group}, text)).msgId for text in ("one", "two")]
    await event_with_id(alice, two)
    messages = f"conversations/{group}/messages"
    await backend(world, "PATCH", f"/users/{bob.name}/{messages}/{one}", {"content": {"text": "1"}})
    event = await alice.event()
    assert (event.sender, event.operation.edited.content.text) == (bob.user, "1")
    await backend(world, "DELETE", f"/users/{alice.name}/{messages}/{two}")
    event = await alice.event()
    assert (event.sender, event.operation.target) == (alice.user, two)
    await backend(world, "DELETE", f"/groups/{group}")
    removal = await alice.event()
    assert removal.groupChange.deleted
    await event_with_id(bob, removal.msgId)
    assert await bob.refusal(groupGet={"group": group}) == "NOT_FOUND"
    assert not (await bob.request(conversations={})).conversations
    assert not texts(await bob.request(history={"conversation": group}))
    await bob.close()
    resumed = await sign_in(world, "bob", resume=start)
    event = await event_with_id(resumed, one)
    assert (event.hidden, event.WhichOneof("what")) == (True, None)
