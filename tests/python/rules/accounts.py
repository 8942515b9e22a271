"""R88 to R95: devices, revocation, profiles and account data."""

import time
from typing import Any

from chat.session import new_device
from rules.backend import server_api
from rules.case import World, rule
from rules.steps import outcome

ACCOUNTS = ["accounts"]


def entries(page: Any) -> list[tuple[int, str, bytes, int]]:
    return [(one.conversation, one.key, one.value, one.version) for one in page.entries]


@rule("R88")
async def devices_are_listed_with_their_stored_names(world: World) -> None:
    phone = await world.session("alice", deviceName="x" * 128)
    assert "accounts" in phone.welcome.capabilities
    await world.again(phone, deviceName="")
    laptop = await world.session("alice", device=new_device(), deviceName="laptop", grants=False)
    for _ in range(laptop.welcome.credits.bulk + 1):  # These pages take no bulk credit.
        devices = (await laptop.request(devices={})).devices
    listed = {one.device: (one.name, one.current) for one in devices}
    assert listed == {phone.device: ("x" * 128, False), laptop.device: ("laptop", True)}
    assert devices[0].lastSeenMs >= devices[1].lastSeenMs > 0
    for name in ("x" * 129, "a\nb"):
        assert await outcome(world.session("bob", deviceName=name)) == "INVALID_ARGUMENT"


@rule("R89")
async def a_revoked_device_is_closed_and_cannot_return(world: World) -> None:
    phone = await world.session("alice")
    laptop = await world.session("alice", device=new_device())
    bob = await world.session("bob")
    assert await bob.refusal(deviceRevoke={"device": phone.device}) == "NOT_FOUND"
    for _ in range(2):
        await laptop.request(deviceRevoke={"device": phone.device})
    await phone.ended_with("BAD_TOKEN")
    assert await outcome(world.session("alice", device=phone.device)) == "BAD_TOKEN"
    assert [one.device for one in (await laptop.request(devices={})).devices] == [laptop.device]
    answer = await laptop.start(deviceRevoke={"device": laptop.device})
    await laptop.ended_with("BAD_TOKEN")
    assert answer.exception(), "a device that revokes itself gets no DONE"


@rule("R89")
async def a_revocation_refuses_the_tokens_of_the_device(world: World) -> None:
    first, second, own = (world.keys.token(sub=world.name("alice"), jti=it) for it in "abc")
    phone = await world.session("alice", token=first)
    await phone.request(reauth={"token": second})
    laptop = await world.session("alice", token=first, device=new_device())
    await laptop.request(deviceRevoke={"device": phone.device})
    for token in (first, second):
        stranger = world.session("alice", token=token, device=new_device())
        assert await outcome(stranger) == "BAD_TOKEN"
    shared = world.session("alice", token=first, device=laptop.device)
    assert await outcome(shared) == "TOKEN_EXPIRED"
    await laptop.ping()
    laptop = await world.session("alice", token=own, device=laptop.device)
    await laptop.start(deviceRevoke={"device": laptop.device})
    await laptop.ended_with("BAD_TOKEN")
    await world.session("alice", token=own, device=new_device())


@rule("R90")
async def revoking_tokens_refuses_those_issued_earlier(world: World) -> None:
    name = world.name("alice")
    old = world.keys.token(sub=name, iat=int(time.time()) - 60)
    alice = await world.session("alice", token=old)
    await server_api(world, "DELETE", f"/users/{name}/tokens")
    await alice.ended_with("BAD_TOKEN")
    for token in (old, world.keys.token(sub=name)):
        assert await outcome(world.session("alice", token=token)) == "BAD_TOKEN"
    await world.session("alice", token=world.keys.token(sub=name, iat=int(time.time()) + 1))
    alice = await world.session("alice")
    assert await alice.refusal(reauth={"token": old}) == "BAD_TOKEN"


@rule("R91")
async def a_profile_changes_only_in_the_fields_that_are_present(world: World) -> None:
    alice = await world.session("alice")
    fields = {"displayName": "Alice", "avatarUrl": "https://example.com/a", "custom": "a\tb\n"}
    (first,) = (await alice.request(profileSet=fields)).profiles
    assert {field: getattr(first, field) for field in fields} == fields
    (second,) = (await alice.request(profileSet={"avatarUrl": ""})).profiles
    assert (second.name, second.displayName, second.avatarUrl) == (alice.name, "Alice", "")
    assert second.version > first.version
    for invalid in ({"avatarUrl": "ftp://example.com"}, {"displayName": "a\n"}, {"custom": "\0"}):
        assert await alice.refusal(profileSet=invalid) == "INVALID_ARGUMENT"
    assert await alice.refusal(profileSet={"displayName": "x" * 257}) == "LIMIT_EXCEEDED"
    assert list((await alice.request(profiles={})).profiles) == [second]


@rule("R92")
async def profiles_are_sorted_and_omit_unknown_users_and_other_apps(world: World) -> None:
    alice, bob, carol = [await world.session(name) for name in ("alice", "bob", "carol")]
    foreign = await world.session("eve", token=world.keys.token(sub=world.name("eve"), app="other"))
    await bob.request(profileSet={"displayName": "Bob"})
    wanted = {"users": [bob.user, foreign.user], "names": [carol.name, world.name("nobody")]}
    page = await alice.request(profiles=wanted)
    found = [(one.user, one.name, one.displayName) for one in page.profiles]
    assert found == sorted([(bob.user, bob.name, "Bob"), (carol.user, carol.name, "")])
    assert await alice.refusal(profiles={"users": range(1, 102)}) == "LIMIT_EXCEEDED"


@rule("R93", "R94", "R95")
async def account_data_is_private_versioned_and_announced(world: World) -> None:
    phone = await world.session("alice", capabilities=ACCOUNTS)
    laptop = await world.session("alice", device=new_device(), capabilities=ACCOUNTS)
    old = await world.session("alice", device=new_device())
    bob = await world.session("bob", capabilities=ACCOUNTS)
    writes = [(0, "draft", b"a"), (bob.user, "draft", b"b"), (0, "pinned", b"1")]
    writes += [(0, "draft", b"c"), (0, "pinned", b"")]
    changes = [(*write, version) for version, write in enumerate(writes, 1)]
    for change in changes:
        fields = dict(zip(("conversation", "key", "value"), change, strict=False))
        await phone.request(accountDataSet=fields)
        for session in (phone, laptop):
            assert entries(await session.next("accountDataPage")) == [change]
    first = await old.request(accountData={"sinceVersion": 1, "limit": 2})
    assert entries(first) == [changes[1], changes[3]] and first.more
    rest = await old.request(accountData={"sinceVersion": first.version})
    assert (entries(rest), rest.version, rest.more) == ([changes[4]], 5, False)
    assert not (await bob.request(accountData={})).entries
    assert not old.now_here("accountDataPage") and not bob.now_here("accountDataPage")
    assert await phone.refusal(accountDataSet={"key": "x" * 65}) == "INVALID_ARGUMENT"
    too_long = {"key": "draft", "value": bytes(4001)}
    assert await phone.refusal(accountDataSet=too_long) == "LIMIT_EXCEEDED"
