"""The argument `model` of an episode function: a chat completions client that needs no package."""

from __future__ import annotations

import asyncio
import json
import socket
import urllib.parse
from typing import Any

from .errors import RewardError
from .messages import LoadEpisodeRequest, Player
from .values import to_number


class RequestError(Exception):
    """A refused request. Its code is OpenAI's, such as context_length_exceeded."""

    def __init__(self, message: str, code: str) -> None:
        super().__init__(message)
        self.code = code


def parse_response(received: bytes) -> Any:
    body = received.partition(b"\r\n\r\n")[2]
    if not body.strip():
        raise RequestError("the episode has ended", "invalid_request")
    response = json.loads(body)
    if error := response.get("error"):
        raise RequestError(error["message"], error["code"])
    return response


class Model:
    """The model in training, as one episode sees it."""

    Error = RequestError

    def __init__(self, player: Player, options: LoadEpisodeRequest) -> None:
        self.base_url = player["url"]
        self.api_key = player["key"]
        self.name = options["model_name"]
        self.seed = player["seed"] % 2**32  # NumPy takes no more
        placeholder = {"role": "user", "content": ""}  # of a row without a prompt
        self.messages = [message for message in json.loads(player["prompt"]) or [] if message != placeholder]
        self._address = ("127.0.0.1", urllib.parse.urlsplit(self.base_url).port or 0)
        self._score_refusal = options["score_refusal"]
        self._scores: dict[str, dict[str, Any]] = {}

    def chat(self, messages: list[Any], **fields: Any) -> Any:
        """Returns the response as a dictionary. In a coroutine, await the result; on a plain thread, it blocks."""
        body = json.dumps({"model": self.name, "messages": messages, **fields, "stream": False}).encode()
        headers = f"Authorization: Bearer {self.api_key}\r\nContent-Length: {len(body)}"
        request = f"POST /v1/chat/completions HTTP/1.0\r\n{headers}\r\n\r\n".encode() + body  # 1.0 has no chunks
        if asyncio._get_running_loop():
            return self._send(request)
        with socket.create_connection(self._address, timeout=None) as connection, connection.makefile("rb") as reader:
            connection.sendall(request)
            return parse_response(reader.read())

    async def _send(self, request: bytes) -> Any:
        reader, writer = await asyncio.open_connection(*self._address)
        try:
            writer.write(request)
            return parse_response(await reader.read())
        finally:
            writer.close()

    def score(self, response_id: str, reward: float | None, group: str = "") -> None:
        """Compares one call with the prompt's other calls of that group. None leaves it untrained."""
        if self._score_refusal:
            raise RewardError("model.score cannot be combined with {}; remove one of them", self._score_refusal)
        self._scores[str(response_id)] = {"reward": to_number(reward), "group": str(group)}
