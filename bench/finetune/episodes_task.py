"""Episodes of ten turns whose history keeps each observation, but none of the model's reasoning."""

import random
from typing import Any

TURNS, TASK_WORDS, OBSERVATION_WORDS = 10, 500, 190
WORDS = "door key room hall lamp box stairs window table floor".split()  # one token each


async def play(row: dict[str, Any], model: Any) -> float:
    """With the column `separate`, each call starts with other tokens, so that no prefix can be shared."""
    task = " ".join(random.choices(WORDS, k=TASK_WORDS))
    messages = [{"role": "user", "content": task}]
    for _ in range(TURNS):
        number = random.SystemRandom().randrange(1000, 10000) if row["separate"] else 1000
        response = await model.chat([{"role": "system", "content": str(number)}, *messages])
        world = random.Random(response["id"])
        messages.append({"role": "assistant", "content": world.choice(WORDS)})
        messages.append({"role": "user", "content": " ".join(world.choices(WORDS, k=OBSERVATION_WORDS))})
    return world.random()
