"""A Web Push service on loopback, and the browser that decrypts its messages (RFC 8291)."""

import asyncio
import json
import secrets
from collections import defaultdict
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from rules.case import World
from rules.machine import HOST


class PushService:
    def __init__(self) -> None:
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.point = self.key.public_key().public_bytes(
            Encoding.X962, PublicFormat.UncompressedPoint
        )
        self.auth = secrets.token_bytes(16)
        self.port = 0
        # The ids of the notified messages, by the name of the subscription.
        self.notified: defaultdict[str, set[int]] = defaultdict(set)
        self.changed = asyncio.Condition()

    async def start(self, world: World) -> None:
        server = await asyncio.start_server(self.serve, HOST, 0)
        world.cleanup.callback(server.close)
        self.port = server.sockets[0].getsockname()[1]

    def subscription(self, name: str) -> dict[str, Any]:
        endpoint = f"http://{HOST}:{self.port}/{name}"
        return {"web": {"endpoint": endpoint, "p256dh": self.point, "auth": self.auth}}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().splitlines()
        headers = dict(line.lower().split(": ", 1) for line in lines)
        payload = self.decrypt(await reader.readexactly(int(headers["content-length"])))
        writer.write(b"HTTP/1.1 201 Created\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        writer.close()
        async with self.changed:
            self.notified[request.split()[1][1:]].add(int(json.loads(payload)["msg_id"]))
            self.changed.notify_all()

    def decrypt(self, body: bytes) -> bytes:
        salt, sender, record = body[:16], body[21:86], body[86:]
        sender_key = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), sender)
        shared = self.key.exchange(ec.ECDH(), sender_key)
        info = b"WebPush: info\0" + self.point + sender
        secret = HKDF(SHA256(), 32, self.auth, info).derive(shared)
        key = HKDF(SHA256(), 16, salt, b"Content-Encoding: aes128gcm\0").derive(secret)
        nonce = HKDF(SHA256(), 12, salt, b"Content-Encoding: nonce\0").derive(secret)
        return AESGCM(key).decrypt(nonce, record, None).rstrip(b"\0").removesuffix(b"\x02")
