"""R116 to R121: the permissions of an app and of its groups."""

from typing import Any

from chat.session import Refused, Session
from rules.backend import server_api
from rules.case import World, rule
from rules.encryption import commit, encrypted_group
from rules.groups import ADDED
from rules.media import new_file
from rules.steps import event_with_id, new_group, op, outcome

CAPABILITIES = ["permissions", "edits", "channels"]


async def in_own_app(world: World, who: str) -> Any:
    """Returns a session in an app whose policy no other case shares."""
    token = world.keys.token(sub=world.name(who), app=world.name("app"))
    return await world.session(who, token=token, capabilities=CAPABILITIES)


async def set_policy(world: World, **rights: bool) -> None:
    await server_api(world, "PATCH", "/permissions", rights, app=world.name("app"))


def configuration(session: Session, group: int, **permissions: Any) -> dict[str, Any]:
    return {"groupConfigure": op(session, group=group, permissions=permissions)}


def texts(page: Any) -> list[str]:
    return [one.message.content.text for one in page.events if one.HasField("message")]


@rule("R116")
async def an_app_reserves_rights_for_its_backend(world: World) -> None:
    alice = await in_own_app(world, "alice")
    assert "permissions" in alice.welcome.capabilities
    before = await alice.request(permissions={})
    assert len(before.ListFields()) == 7, "everything is allowed"
    await alice.request(profileSet={"displayName": "Alice"})
    creation = op(alice, name="first")
    await alice.request(groupCreate=creation)
    await set_policy(world, create_groups=False, upload=False, set_display_name=False)
    after = await alice.request(permissions={})
    assert not (after.createGroups or after.createChannels or after.upload or after.setDisplayName)
    assert len(after.ListFields()) == 3
    for request in (
        {"groupCreate": op(alice, name="second")},
        {"groupCreate": op(alice, name="news", channel=True)},
        {"mlsCommit": commit(alice, 0, 0, name="secret")},
        {"mediaCreate": new_file(1)},
        {"profileSet": {"displayName": "Admin"}},
    ):
        assert await alice.refusal(**request) == "NOT_ALLOWED"
    await alice.request(profileSet={"displayName": "Alice", "custom": "{}"})
    await set_policy(world, create_channels=True)
    await alice.request(groupCreate=op(alice, name="news", channel=True))
    assert (await alice.request(groupCreate=creation)).duplicate


@rule("R117")
async def without_start_direct_only_existing_conversations_take_messages(world: World) -> None:
    alice, bob, carol = [await in_own_app(world, name) for name in ("alice", "bob", "carol")]
    await alice.send(bob.name, "before")
    await set_policy(world, start_direct=False)
    await alice.send(bob.name, "the receiver has a message")
    await carol.send(carol.name, "a note")
    for sender, receiver in ((alice, carol), (carol, alice)):
        assert await outcome(sender.send(receiver.name, "hello")) == "NOT_ALLOWED"
    opening = {"from": alice.name, "to": {"user": carol.name}, "content": {"text": "Hi"}}
    await server_api(world, "POST", "/messages", opening, app=world.name("app"))
    sent = await alice.send(carol.name, "hello")
    await event_with_id(alice, sent.msgId)
    await carol.send(alice.name, "the receiver has written", after=sent.msgId)
    assert await outcome(carol.send(bob.name, "hello")) == "NOT_ALLOWED"


@rule("R118")
async def a_group_names_the_lowest_role_for_each_action(world: World) -> None:
    group, alice, bob = await new_group(world, "alice", "bob", capabilities=CAPABILITIES)
    assert not (await bob.request(groupGet={"group": group})).HasField("permissions")
    sent = await bob.send({"group": group}, "hello")
    change = {"post": "ALLOWED_ADMINS", "rename": "ALLOWED_MEMBERS", "add": "ALLOWED_BACKEND"}
    assert await bob.refusal(**configuration(bob, group, **change)) == "NOT_ALLOWED"
    state = await alice.request(**configuration(alice, group, **change))
    assert len(state.permissions.ListFields()) == 9
    told = (await event_with_id(bob, state.msgId)).groupChange
    assert (told.kind, told.permissions) == (0, type(told.permissions)(**change))
    target = {"conversation": group, "msgId": sent.msgId}
    for session, request in (
        (bob, {"send": bob.message({"group": group}, "again")}),
        (bob, {"edit": op(bob, **target, content={"text": "changed"})}),
        (bob, {"floorRequest": {"conversation": group}}),
        (alice, {"groupAdd": op(alice, group=group, members=[world.name("carol")])}),
        (alice, configuration(alice, group, manage="ALLOWED_BACKEND")),
    ):
        assert await session.refusal(**request) == "NOT_ALLOWED"
    invalid = configuration(alice, group, manage="ALLOWED_ADMINS")
    assert await alice.refusal(**invalid) == "INVALID_ARGUMENT"
    await alice.send({"group": group}, "an owner may post")
    await bob.request(groupUpdate=op(bob, group=group, name="renamed"))
    await bob.request(react=op(bob, **target, emoji="👍"))
    await bob.request(delete=op(bob, **target, forEveryone=True))


@rule("R119")
async def anybody_joins_an_open_group(world: World) -> None:
    group, owner = await new_group(world, "owner", capabilities=CAPABILITIES)
    carol = await world.session("carol", capabilities=CAPABILITIES)
    assert await carol.refusal(groupJoin=op(carol, group=group)) == "NOT_ALLOWED"
    await owner.request(**configuration(owner, group, open=True))
    state = await carol.request(groupJoin=op(carol, group=group))
    event = await event_with_id(owner, state.msgId)
    assert (event.sender, event.groupChange.kind) == (carol.user, ADDED)
    assert [one.user for one in event.groupChange.members] == [carol.user]
    again = await carol.request(groupJoin=op(carol, group=group))
    assert (again.members, again.groupSeq) == (2, state.groupSeq)
    await owner.request(groupRemove=op(owner, group=group, members=[carol.user]))
    assert await carol.refusal(groupJoin=op(carol, group=group)) == "NOT_ALLOWED"
    secret, alice, _ = await encrypted_group(world)
    assert await alice.refusal(**configuration(alice, secret, open=True)) == "UNSUPPORTED"


@rule("R120")
async def a_new_member_reads_earlier_history_while_the_membership_lasts(world: World) -> None:
    group, owner = await new_group(world, "owner", capabilities=CAPABILITIES)
    carol = await world.session("carol", capabilities=CAPABILITIES)
    target = {"conversation": group, "msgId": (await owner.send({"group": group}, "draft")).msgId}
    await owner.request(edit=op(owner, **target, content={"text": "earlier"}))
    await owner.request(**configuration(owner, group, earlierHistory=True))
    joined = await owner.request(groupAdd=op(owner, group=group, members=[carol.name]))
    assert (await carol.event()).msgId == joined.msgId, "no earlier message is delivered"
    await owner.request(**configuration(owner, group, earlierHistory=False))
    await event_with_id(carol, (await owner.send({"group": group}, "later")).msgId)
    (entry,) = (await carol.request(conversations={})).conversations
    assert entry.unread == 1
    await carol.request(react=op(carol, **target, emoji="👍"))
    assert (await carol.event()).HasField("operation")
    newest = await carol.request(history={"conversation": group})
    assert (texts(newest), newest.more) == (["later"], True)
    before_join = {"conversation": group, "before": newest.next}
    page = await carol.request(history=before_join)
    assert (texts(page), page.more) == (["earlier"], False)
    assert {(one.inboxSeq, one.asOfSeq) for one in page.events} == {(0, 0)}
    assert [one.emoji for event in page.events for one in event.reactions] == ["👍"]
    await event_with_id(carol, (await carol.request(groupLeave=op(carol, group=group))).msgId)
    assert not texts(await carol.request(history=before_join))
    secret, alice, _ = await encrypted_group(world)
    assert await alice.refusal(**configuration(alice, secret, earlierHistory=True)) == "UNSUPPORTED"


@rule("R121")
async def slow_mode_makes_members_wait_but_not_owners(world: World) -> None:
    group, alice, bob = await new_group(world, "alice", "bob", capabilities=CAPABILITIES)
    too_long = configuration(alice, group, slowModeSeconds=86_401)
    assert await alice.refusal(**too_long) == "INVALID_ARGUMENT"
    await alice.request(**configuration(alice, group, slowModeSeconds=86_400))
    first = bob.message({"group": group}, "first")
    await bob.request(send=first)
    frame = await bob.frame_of(await bob.start(send=bob.message({"group": group}, "second")))
    assert (Refused(frame.error).name, frame.error.retryable) == ("SLOW_MODE", False)
    assert 86_000_000 < frame.error.retryAfterMs <= 86_400_000
    assert (await bob.request(send=first)).duplicate
    for text in ("one", "two"):
        await alice.send({"group": group}, text)
    await alice.request(**configuration(alice, group, slowModeSeconds=0))
    await bob.send({"group": group}, "second")
