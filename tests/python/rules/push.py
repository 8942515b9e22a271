"""R114, R115, R129, R142 and R143: push subscriptions, notifications and their previews."""

import asyncio
import time
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from chat.connection import PATIENCE_S
from chat.session import new_device
from rules.backend import server_api
from rules.case import World, rule
from rules.fcm_service import DEAD_TOKEN, FcmService
from rules.push_service import PushService
from rules.steps import event_with_id, new_group, op, outcome

# R115 allows five seconds. The rest is for the server's batch of ACKs and its commit.
ACK_WITHIN_S = 4


async def with_web_push(world: World) -> PushService:
    """Switches to the node that has Web Push, and starts a push service for it."""
    key_file = world.nodes.jwks.with_name("vapid.pem")
    if not key_file.exists():
        key = ec.generate_private_key(ec.SECP256R1())
        key_file.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    await world.use(
        push__vapid_key_file=key_file,
        push__contact="mailto:ops@example.com",
        push__allow_private="true",
    )
    service = PushService()
    await service.start(world)
    return service


@rule("R114")
async def only_a_web_subscription_needs_the_capability(world: World) -> None:
    alice = await world.session("alice")
    assert "push" not in alice.welcome.capabilities
    await alice.request(pushSubscribe={"native": {"provider": "fcm", "token": alice.name}})
    await alice.request(pushUnsubscribe={})
    subscription = (await with_web_push(world)).subscription("alice")
    assert await alice.refusal(pushSubscribe=subscription) == "UNSUPPORTED"
    bob = await world.session("bob")
    assert "push" in bob.welcome.capabilities and len(bob.welcome.pushPublicKey) == 65
    subscription["web"]["endpoint"] = "no URL"
    assert await bob.refusal(pushSubscribe=subscription) == "INVALID_ARGUMENT"


@rule("R114", "R115")
async def only_current_subscriptions_are_notified_of_unacknowledged_messages(world: World) -> None:
    service = await with_web_push(world)
    members = ("alice", "bob", "dave")
    channel, alice, bob, dave = await new_group(world, *members, capabilities=[], channel=True)

    async def subscribed(who: str, name: str) -> Any:
        session = await world.session(who, device=new_device())
        await session.request(pushSubscribe=service.subscription(name))
        return session

    await subscribed("carol", "tokens-revoked")
    await server_api(world, "DELETE", f"/users/{world.name('carol')}/tokens")
    await (await subscribed("bob", "replaced")).request(pushSubscribe=service.subscription("idle"))
    await (await subscribed("bob", "unsubscribed")).request(pushUnsubscribe={})
    await bob.request(deviceRevoke={"device": (await subscribed("bob", "revoked")).device})
    await subscribed("bob", "taken-over")
    await subscribed("dave", "taken-over")
    active = await subscribed("bob", "active")

    signed_out = (await alice.send(world.name("carol"), "to a user without tokens")).msgId
    await alice.send({"group": channel}, "no mention")
    # A slow attempt may rightly cause notifications, so its messages are ignored.
    too_slow: set[int] = set()
    while True:
        began = time.monotonic()
        seen, acknowledged = [(await alice.send(bob.name, text)).msgId for text in "ab"]
        await active.ack(await event_with_id(active, acknowledged))
        await active.tell(mark={"conversation": alice.user, "seenUpTo": seen})
        while (await active.next("receipt")).seenUpTo < seen:
            pass
        if time.monotonic() - began < ACK_WITHIN_S:
            break
        too_slow |= {seen, acknowledged}

    # Each shard has its own queue. A last message takes each path to each recipient, so a wrong
    # notification of an earlier message would be sent no later than one that is awaited.
    carol = await subscribed("carol", "signed-in-again")
    for_bob, for_dave = [
        (await alice.send({"group": channel}, "mention", mentions=[one.user])).msgId
        for one in (bob, dave)
    ]
    to_bob, to_carol, to_dave = [
        (await alice.send(one.name, "missed")).msgId for one in (bob, carol, dave)
    ]
    expected = {
        "idle": {acknowledged, for_bob, to_bob},
        "active": {for_bob, to_bob},
        "taken-over": {for_dave, to_dave},
        "signed-in-again": {to_carol},
    }
    async with asyncio.timeout(PATIENCE_S), service.changed:
        await service.changed.wait_for(
            lambda: all(ids <= service.notified[name] for name, ids in expected.items())
        )
    # Carol may have subscribed again before the earlier message was due.
    service.notified["signed-in-again"].discard(signed_out)
    notified = {name: ids - too_slow for name, ids in service.notified.items()}
    assert notified == expected


@rule("R129")
async def the_server_notifies_a_native_token_until_it_is_dead(world: World) -> None:
    fcm = FcmService()
    await fcm.start(world)
    group, alice, bob, carol = await new_group(world, "alice", "bob", "carol", capabilities=[])
    for token in (DEAD_TOKEN, "phone"):
        device = await world.session("bob", device=new_device())
        await device.request(pushSubscribe={"native": {"provider": "fcm", "token": token}})

    async def shown(msg_id: int, conversation: int) -> tuple[str, str, int]:
        message = await fcm.message("phone", msg_id)
        ids = {"conversation": conversation, "msg_id": msg_id, "sender": alice.user}
        assert {name: str(value) for name, value in ids.items()}.items() <= message["data"].items()
        alert, aps = message["notification"], message["apns"]["payload"]["aps"]
        return alert["title"], alert["body"], aps["badge"]

    # The badge counts neither of these two messages.
    await bob.request(accountDataSet={"conversation": carol.user, "key": "muted", "value": b"1"})
    await carol.send(bob.name, "muted")
    creation = op(alice, name="news", members=[bob.name], channel=True)
    await alice.send({"group": (await alice.request(groupCreate=creation)).group}, "in a channel")

    first = (await alice.send(bob.name, "direct")).msgId
    assert await shown(first, alice.user) == (alice.name, "direct", 1)
    await fcm.message(DEAD_TOKEN, first)

    await alice.request(profileSet={"displayName": "Alice"})
    second = (await alice.send(bob.name, "again")).msgId
    third = (await alice.send({"group": group}, "to all")).msgId
    assert (await shown(second, alice.user))[:2] == ("Alice", "again")
    assert await shown(third, group) == ("group", "Alice: to all", 3)
    assert list(fcm.messages[DEAD_TOKEN]) == [str(first)]


@rule("R142")
async def a_read_only_session_reads_beside_the_devices_own(world: World) -> None:
    alice = await world.session("alice")
    assert "previews" in alice.welcome.capabilities
    bob = await world.session("bob", capabilities=list(alice.welcome.capabilities))
    sent = await bob.send(alice.name, "hello")
    await event_with_id(alice, sent.msgId)
    reader = await world.session("alice", capabilities=["read_only"])
    page = await reader.request(history={"conversation": bob.user})
    assert [event.msgId for event in page.events] == [sent.msgId]
    assert await reader.refusal(pushUnsubscribe={}) == "NOT_ALLOWED"
    await alice.send(bob.name, "still connected")
    unknown = world.session("alice", device=new_device(), capabilities=["read_only"])
    assert await outcome(unknown) == "NOT_FOUND"


@rule("R143")
async def a_data_only_message_has_no_notification(world: World) -> None:
    fcm = FcmService()
    await fcm.start(world)
    alice, bob = await world.session("alice"), await world.session("bob")
    await bob.request(pushSubscribe={"native": {"provider": "fcm-data", "token": "phone"}})
    message = await fcm.message("phone", (await alice.send(bob.name, "hello")).msgId)
    assert "notification" not in {*message, *message["android"]}
    assert (message["data"]["title"], message["data"]["body"]) == (alice.name, "hello")
    assert message["data"]["tag"]
