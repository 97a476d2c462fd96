"""The task of boxes.py as an agent with its own loop, for train.grpo.episode. It needs the openai package.

As a script, it scores a served model: agent.py BASE_URL ROWS.jsonl
"""

import asyncio
import json
import random
import re
import sys
from types import SimpleNamespace
from typing import Any

from boxes import LOOK, Boxes
from openai import AsyncOpenAI, BadRequestError

MAX_TURNS = 5
SHARED_CLIENT = AsyncOpenAI(api_key="unused")  # creating a client is slow, and its copies share their connections


def run_call(boxes: Boxes, function: Any) -> str:
    """Reports the model's mistakes to it. An exception would leave the episode out, and so unpunished."""
    try:
        return str(boxes.look(**json.loads(function.arguments))) if function.name == "look" else "No such tool."
    except TypeError as error:
        return str(error)


async def play(row: dict[str, Any], model: Any) -> float:
    client = SHARED_CLIENT.with_options(base_url=model.base_url, api_key=model.api_key)
    boxes = Boxes()
    random.seed(f"{row['items']} {row['id']}")
    messages: list[Any] = [{"role": "user", "content": boxes.reset(**row)}]
    for _ in range(MAX_TURNS):
        try:
            response = await client.chat.completions.create(model=model.name, messages=messages, tools=[LOOK])
        except BadRequestError as error:
            if error.code != "context_length_exceeded":
                raise
            break
        message = response.choices[0].message
        if not message.tool_calls:
            return float(re.findall(r"\w+", (message.content or "").lower()) == [boxes.item])
        messages.append(message)
        for call in message.tool_calls:
            messages.append({"role": "tool", "tool_call_id": call.id, "content": run_call(boxes, call.function)})
    return 0.0


async def score_server(base_url: str, path: str) -> None:
    model = SimpleNamespace(base_url=base_url, api_key="none", name="tuned")
    with open(path) as rows:
        rewards = [await play(json.loads(row), model) for row in rows]
    print(f"reward {sum(rewards) / len(rewards):.3f} on {len(rewards)} rows")


if __name__ == "__main__":
    asyncio.run(score_server(*sys.argv[1:]))
