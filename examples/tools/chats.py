"""Writes tools-train.jsonl and tools-test.jsonl into the working directory: chats that offer two tools.

A third of the messages need no tool, although they name a city or a duration.
The two files share no city, duration or wording.
"""

import json
import random

CITIES = """Paris Berlin Rome Madrid Vienna London Prague Athens Lisbon Dublin Oslo Warsaw
Munich Milan Geneva Brussels Venice Amsterdam Naples Hamburg""".split()
MINUTES = list(range(2, 60))
# The first four wordings of each list are for training, and the others for testing.
WEATHER = [
    "What is the weather in {}?",
    "Is it raining in {}?",
    "How warm is {} today?",
    "Forecast for {}, please.",
    "Is it cold in {} now?",
    "Tell me the weather for {}.",
]
TIMER = [
    "Set a timer for {} minutes.",
    "Wake me in {} minutes.",
    "Count down {} minutes.",
    "I need a {} minute timer.",
    "Ring in {} minutes.",
    "Start a timer: {} minutes.",
]
NO_CALL = [
    ("Is {city} in Europe?", "Yes, it is."),
    ("I ran for {minutes} minutes.", "Well done!"),
    ("Book a hotel in {city}.", "Sorry, I cannot do that."),
    ("My sister lives in {city}.", "How nice!"),
    ("I swam for {minutes} minutes today.", "Well done!"),
    ("Buy me a ticket to {city}.", "Sorry, I cannot do that."),
]

Object = dict[str, object]


def tool(name: str, description: str, argument: str, kind: str) -> Object:
    parameters = {"type": "object", "properties": {argument: {"type": kind}}, "required": [argument]}
    return {"type": "function", "function": {"name": name, "description": description, "parameters": parameters}}


def call(name: str, **arguments: object) -> Object:
    function = {"name": name, "arguments": arguments}
    return {"role": "assistant", "tool_calls": [{"type": "function", "function": function}]}


def write(name: str, count: int, wordings: slice, values: slice) -> None:
    rng = random.Random(name)
    replies: dict[str, Object] = {}
    while len(replies) < count:
        city, minutes = rng.choice(CITIES[values]), rng.choice(MINUTES[values])
        if len(replies) % 3 == 0:
            replies[rng.choice(WEATHER[wordings]).format(city)] = call("weather", city=city)
        elif len(replies) % 3 == 1:
            replies[rng.choice(TIMER[wordings]).format(minutes)] = call("timer", minutes=minutes)
        else:
            message, text = rng.choice(NO_CALL[wordings])
            replies[message.format(city=city, minutes=minutes)] = {"role": "assistant", "content": text}
    tools = [tool("weather", "Get the weather", "city", "string"), tool("timer", "Start a timer", "minutes", "integer")]
    with open(name, "w") as file:
        for message, reply in replies.items():
            print(json.dumps({"messages": [{"role": "user", "content": message}, reply], "tools": tools}), file=file)


if __name__ == "__main__":
    write("tools-train.jsonl", 72, wordings=slice(4), values=slice(0, None, 2))
    write("tools-test.jsonl", 30, wordings=slice(4, None), values=slice(1, None, 2))
