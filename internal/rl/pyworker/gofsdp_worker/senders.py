"""Finds episodes that send their requests with another episode's key, as they do through a shared client.

The endpoint sees only the key, so it would train all those replies with the reward of the key's episode.
"""

from __future__ import annotations

import collections
import re
import socket
from collections.abc import Iterable
from typing import Any

from .scheduler import CALL, Call

MAX_HEADER = 16 << 10  # bytes that are searched
BEARER = re.compile(rb"Bearer (\w+)")


class Senders:
    """Watches all sockets. A task that sends for all episodes, each with its own key, is not a fault."""

    def __init__(self) -> None:
        self.owners: dict[bytes, Call] = {}  # of this rollout, by key
        self.requests: collections.Counter[Call] = collections.Counter()  # that each episode has sent
        self.used_by_owner: set[bytes] = set()
        self.used_by_others: set[bytes] = set()
        for name in ("send", "sendall"):
            self.watch(name)
        send_buffers = socket.socket.sendmsg

        def sendmsg(sock: socket.socket, buffers: Iterable[Any], *args: Any) -> int:
            buffers = list(buffers)
            self.note(buffers[0] if buffers else b"")
            return send_buffers(sock, buffers, *args)

        socket.socket.sendmsg = sendmsg  # type: ignore[method-assign, assignment]

    def watch(self, method: str) -> None:
        original = getattr(socket.socket, method)

        def send(sock: socket.socket, data: object, *args: int) -> object:
            self.note(data)
            return original(sock, data, *args)

        setattr(socket.socket, method, send)

    def begin_rollout(self, owners: dict[bytes, Call]) -> None:
        self.owners = owners
        self.requests.clear()
        self.used_by_owner = set()
        self.used_by_others = set()

    def note(self, data: object) -> None:
        if not isinstance(data, (bytes, bytearray, memoryview)) or bytes(data[:5]) != b"POST ":
            return
        sender = CALL.get()
        match = BEARER.search(bytes(data[:MAX_HEADER]))
        if sender and match and match[1] in self.owners:
            users = self.used_by_owner if self.owners[match[1]] is sender else self.used_by_others
            users.add(match[1])
            self.requests[sender] += 1

    def share_a_key(self) -> bool:
        return not self.used_by_owner.isdisjoint(self.used_by_others)
