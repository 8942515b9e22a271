"""Firebase Cloud Messaging on loopback: its token endpoint, and `messages:send` of one project."""

import asyncio
import json
import secrets
from collections import defaultdict
from typing import Any

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from chat.connection import PATIENCE_S
from rules.case import World
from rules.machine import HOST

DEAD_TOKEN = "uninstalled"


class FcmService:
    def __init__(self) -> None:
        self.access_token = secrets.token_hex(16)
        # The messages by device token, and then by the id of the notified message.
        self.messages: defaultdict[str, dict[str, Any]] = defaultdict(dict)
        self.changed = asyncio.Condition()

    async def start(self, world: World) -> None:
        """Switches to a new node whose key and FCM URL both name this service."""
        server = await asyncio.start_server(self.serve, HOST, 0)
        world.cleanup.callback(server.close)
        url = f"http://{HOST}:{server.sockets[0].getsockname()[1]}"
        key = await asyncio.to_thread(rsa.generate_private_key, 65537, 2048)
        pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        account = {
            "project_id": "rules",
            "private_key": pem.decode(),
            "client_email": "chatd@example.com",
            "token_uri": f"{url}/token",
        }
        key_file = world.nodes.jwks.with_name(f"{world.name('fcm')}.json")
        key_file.write_text(json.dumps(account))
        await world.use_own(
            push__fcm_key_file=key_file, push__fcm_url=url, push__native_preview="true"
        )

    async def message(self, token: str, msg_id: int) -> Any:
        """Waits for the notification of a message to a device token."""
        async with asyncio.timeout(PATIENCE_S), self.changed:
            return await self.changed.wait_for(lambda: self.messages[token].get(str(msg_id)))

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().splitlines()
        headers = dict(line.lower().split(": ", 1) for line in lines)
        body = await reader.readexactly(int(headers["content-length"]))
        async with self.changed:
            status, answer = self.answer(request.split()[1], headers, body)
            self.changed.notify_all()
        writer.write(f"HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{json.dumps(answer)}".encode())
        writer.close()

    def answer(self, path: str, headers: dict[str, str], body: bytes) -> tuple[str, object]:
        if path == "/token":
            return "200 OK", {"access_token": self.access_token, "expires_in": 3600}
        assert path == "/v1/projects/rules/messages:send"
        assert headers["authorization"] == f"bearer {self.access_token}"
        request = json.loads(body)
        if not request.get("validate_only"):
            message = request["message"]
            self.messages[message["token"]][message["data"]["msg_id"]] = message
            if message["token"] == DEAD_TOKEN:
                return "404 Not Found", {"error": {"details": [{"errorCode": "UNREGISTERED"}]}}
        return "200 OK", {"name": "projects/rules/messages/1"}
