"""R150 to R152: the app's own fields, several files, and the pictures of groups."""

from rules.case import World, rule
from rules.steps import event_with_id, new_group, op, outcome


@rule("R150", "R151")
async def a_message_carries_fields_and_further_files(world: World) -> None:
    alice, bob = await world.session("alice"), await world.session("bob")
    assert "extras" in alice.welcome.capabilities
    file = {"url": "https://example.com/a.png"}
    extras = {"fields": '{"order": 1042}', "moreFiles": [file] * 9}
    sent = await alice.send(bob.name, "", content={"media": file, "extras": extras})
    got = (await event_with_id(bob, sent.msgId)).message.content.extras
    assert (got.fields, [it.url for it in got.moreFiles]) == (extras["fields"], [file["url"]] * 9)
    for content, code in (
        ({"text": "a", "extras": {"fields": "[]"}}, "INVALID_ARGUMENT"),
        ({"text": "a", "extras": extras}, "INVALID_ARGUMENT"),
        ({"media": file, "extras": {"moreFiles": [file] * 10}}, "LIMIT_EXCEEDED"),
    ):
        assert await outcome(alice.send(bob.name, "", content=content)) == code


@rule("R152")
async def a_group_has_a_picture_until_it_is_removed(world: World) -> None:
    group, alice, bob = await new_group(world, "alice", "bob", capabilities=[])
    for url in ("https://example.com/team.png", ""):
        assert await bob.refusal(groupUpdate=op(bob, group=group, avatarUrl=url)) == "NOT_ALLOWED"
        state = await alice.request(groupUpdate=op(alice, group=group, avatarUrl=url))
        change = (await event_with_id(bob, state.msgId)).groupChange
        listed = (await bob.request(conversations={})).conversations[0]
        assert [state.avatarUrl, change.avatarUrl, listed.avatarUrl] == [url] * 3
        assert listed.name == state.name != ""
