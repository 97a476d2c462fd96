"""Episode functions for the tests of train.grpo.episode."""

import asyncio
import base64
import json
import os
import random
import re
import struct
import threading
import time
import zlib


def user(content):
    return {"role": "user", "content": content}


def reply(response):
    return response["choices"][0]["message"]


def checksum(value):
    return zlib.crc32(repr(value).encode()) % 100 / 100


def image(seed):
    def chunk(kind, data):
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    generator = random.Random(seed)
    rows = b"".join(b"\0" + generator.randbytes(3 * 12) for _ in range(8))
    header = chunk(b"IHDR", struct.pack(">IIBBBBB", 12, 8, 8, 2, 0, 0, 0))
    file = b"\x89PNG\r\n\x1a\n" + header + chunk(b"IDAT", zlib.compress(rows)) + chunk(b"IEND", b"")
    return {"type": "image_url", "image_url": {"url": "data:image/png;base64," + base64.b64encode(file).decode()}}


async def ask(model, messages, **fields):
    """Logs the request, and sends it after a random delay."""
    if log := os.environ.get("REQUEST_LOG"):
        with open(log, "a") as file:
            file.write(json.dumps(messages) + "\n")
    await asyncio.sleep(os.urandom(1)[0] / 100_000)
    return reply(await model.chat(messages, **fields))


async def branching(row, model, observe=str):
    """Appends to its history, asks a second role meanwhile, and then drops the first turn."""
    messages = model.messages
    messages += [await ask(model, messages), user(observe(model.seed))]
    critic = [{"role": "system", "content": "Judge."}, user(messages[1]["content"])]
    second, verdict = await asyncio.gather(ask(model, messages), ask(model, critic))
    messages = [messages[0], second, user(observe(checksum(verdict)))]
    return checksum([messages, await ask(model, messages)])


async def screenshots(row, model):
    return await branching(row, model, lambda seed: [image(seed), {"type": "text", "text": "Next?"}])


def camera() -> list:
    """Takes a photo."""
    return [{"type": "text", "text": "See:"}, image(random.random())]


def repeating(row, model):
    replies = [reply(model.chat(model.messages, temperature=0)) for _ in range(3)]
    return len({r["content"] for r in replies})


def scoring(row, model):
    for seed, (reward, group) in enumerate([(1, "a"), (3, "a"), (7, "b"), (None, "")]):
        model.score(model.chat(model.messages, seed=seed)["id"], reward, group)


def scoring_cut(row, model):
    for seed, (reward, limit) in enumerate([(1, 8), (3, 8), (8, 1)]):
        model.score(model.chat(model.messages, seed=seed, max_tokens=limit)["id"], reward)
    return 0


def first_move(row, model):
    return re.search("[NS]", reply(model.chat(model.messages))["content"])[0] == "N"


def overflowing(row, model):
    messages = model.messages
    try:
        while True:
            messages += [reply(model.chat(messages)), user("x" * 60)]
    except model.Error as error:
        return checksum(messages) + 10 * (error.code == "context_length_exceeded")


everyone = threading.Barrier(8)


def meeting(row, model):
    """Waits for the other episodes of the rollout between its calls."""
    model.chat(model.messages)
    everyone.wait()
    return checksum(reply(model.chat(model.messages)))


def faulty(row, model):
    kind = int(model.chat(model.messages)["id"][-1], 16) % 3
    if kind == 0:
        raise ValueError("bad move with " + model.api_key)
    if kind == 1:
        time.sleep(3600)
    return 1


async def once(row, model):
    return checksum(reply(await model.chat(model.messages, max_tokens=1)))


def silent(row, model):
    return 1


def absent(row, model):
    return None


def by_call(calls, **kwargs):
    return calls


def uneven(row, model):
    """Earns one point for each call."""
    calls = 1 + int(reply(model.chat(model.messages))["content"][1:])
    for i in range(1, calls):
        model.chat([user(f"Aside {i}")])
    return calls


def ten_turns(row, model):
    """Keeps the history that the row describes. A reply's reasoning ends with a parenthesis."""
    history = []
    for turn in range(10):
        text = reply(model.chat(model.messages + history[-2 * row["turns"] :]))["content"]
        reasoning, content = text.split(")")
        returned = {"reasoning_content": reasoning} if row["reasoning"] else {}
        history.append({"role": "assistant", "content": content, **returned})
        history.append({"role": row["role"], "content": str(turn) * row["observation"]})
    return 1
