"""R109 to R113: uploads, downloads and the list of files."""

import asyncio
import secrets
from typing import Any
from urllib.parse import urljoin

from chat.session import Session, new_device
from rules.backend import fetch
from rules.case import World, rule
from rules.steps import eventually

CONTENT = b"Lunch is at noon."


def new_file(size_bytes: int) -> dict[str, Any]:
    number = secrets.randbits(63) | 1
    return {"id": number, "sizeBytes": size_bytes, "mimeType": "text/plain", "name": "menu.txt"}


async def put(world: World, part: Any, data: bytes) -> None:
    assert len(data) == part.sizeBytes
    response = await fetch(world, "PUT", part.url, data)
    assert 200 <= response.status < 300, response


async def uploaded(world: World, session: Session) -> Any:
    """Uploads and finishes a file with `CONTENT`, and returns its MediaFile."""
    upload = await session.request(mediaCreate=new_file(len(CONTENT)))
    await put(world, upload.parts[0], CONTENT)
    return (await session.request(mediaFinish={"id": upload.file.id})).file


@rule("R109", "R110", "R111")
async def an_upload_is_charged_and_lists_its_missing_parts(world: World) -> None:
    alice = await world.session("alice")
    assert "media" in alice.welcome.capabilities
    file = new_file(1 << 30)
    upload = await alice.request(mediaCreate=file)
    assert (len(upload.parts), upload.missingBytes) == (16, file["sizeBytes"])
    first, second, third, *_ = upload.parts
    assert (first.offset, second.offset) == (0, first.sizeBytes)
    await put(world, second, bytes(second.sizeBytes))
    laptop = await world.session("alice", device=new_device())
    for request in ({"mediaCreate": file}, {"mediaFinish": {"id": file["id"]}}):
        upload = await laptop.request(**request)
        assert [part.offset for part in upload.parts[:2]] == [0, third.offset]
        assert upload.missingBytes == file["sizeBytes"] - second.sizeBytes
        assert not upload.file.finished
    for change in ({"sizeBytes": 1}, {"mimeType": "image/png"}, {"name": "other"}):
        assert await alice.refusal(mediaCreate={**file, **change}) == "CONFLICT"
    page = await alice.request(mediaList={})
    assert page.usedBytes == file["sizeBytes"]
    assert await alice.refusal(mediaCreate=new_file(page.fileBytes + 1)) == "CONTENT_TOO_LARGE"
    await alice.request(mediaDelete={"id": file["id"]})


@rule("R110")
async def a_repeated_creation_replaces_an_expired_url(world: World) -> None:
    await world.use(media__url_lifetime_s=1)
    alice = await world.session("alice")
    file = new_file(len(CONTENT))
    (first,) = (await alice.request(mediaCreate=file)).parts
    # A URL expires at the end of a whole second.
    await asyncio.sleep(2)
    assert (await fetch(world, "PUT", first.url, CONTENT)).status == 403

    async def put_to_fresh_url() -> int:
        (part,) = (await alice.request(mediaCreate=file)).parts
        return (await fetch(world, "PUT", part.url, CONTENT)).status

    # On a slow machine, a fresh URL can expire too.
    await eventually(put_to_fresh_url, lambda status: 200 <= status < 300)
    assert (await alice.request(mediaFinish={"id": file["id"]})).file.finished


@rule("R111", "R112")
async def a_finished_file_never_changes_and_is_served_in_ranges(world: World) -> None:
    alice, bob = await world.session("alice"), await world.session("bob")
    upload = await alice.request(mediaCreate=new_file(len(CONTENT)))
    await put(world, upload.parts[0], CONTENT)
    assert (await fetch(world, "GET", upload.file.url)).status == 404
    finished = await alice.request(mediaFinish={"id": upload.file.id})
    assert finished.file.finished and not finished.parts
    await fetch(world, "PUT", upload.parts[0].url, bytes(len(CONTENT)))
    assert await alice.request(mediaFinish={"id": upload.file.id}) == finished
    await alice.send(bob.name, None, content={"media": {"url": finished.file.url}})
    redirect = await fetch(world, "GET", (await bob.event()).message.content.media.url)
    assert 300 <= redirect.status < 400
    signed = urljoin(finished.file.url, redirect.headers["Location"])
    assert (await fetch(world, "GET", signed)).body == CONTENT
    listed = await fetch(world, "GET", finished.file.url, Accept="text/uri-list")
    assert (listed.status, listed.headers["Content-Type"]) == (200, "text/uri-list")
    assert listed.headers["Vary"] == redirect.headers["Vary"] == "Accept"
    direct = urljoin(finished.file.url, listed.body.decode().strip())
    assert (await fetch(world, "GET", direct)).body == CONTENT
    part = await fetch(world, "GET", signed, Range="bytes=6-7")
    assert (part.status, part.body) == (206, CONTENT[6:8])


@rule("R113")
async def only_the_uploader_lists_and_deletes_a_file(world: World) -> None:
    alice, bob = await world.session("alice"), await world.session("bob")
    file = await uploaded(world, alice)
    assert not (await bob.request(mediaList={})).files
    await bob.request(mediaDelete={"id": file.id})
    assert list((await alice.request(mediaList={})).files) == [file]
    await alice.request(mediaDelete={"id": file.id})
    assert not (await alice.request(mediaList={})).files
    assert (await fetch(world, "GET", file.url)).status == 404
