"""A text-to-SQL environment and a reward with TRL's signatures. As a script, it writes their data.

Each episode gets a new random table, so only a query can reveal the answer.
"""

from __future__ import annotations

import json
import random
import sqlite3
from typing import Any

NAMES = "Anna Ben Carla David Emma Felix Grace Henry Iris Jack Kate Leo Maria Nick Olga Paul Rosa Sam".split()
CITIES = "Paris Rome Berlin Oslo Madrid Vienna".split()
TEAMS = "sales design support legal finance research".split()
READ_ONLY = (sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_FUNCTION)

Message = dict[str, Any]


class Staff:
    def __init__(self) -> None:
        self.db = sqlite3.connect(":memory:")

    def reset(self, query: str, **row: object) -> str:
        self.db.close()
        self.db = sqlite3.connect(":memory:")
        self.db.execute("CREATE TABLE staff (name, city, team, age, salary)")
        cities, teams = random.sample(CITIES * 3, len(NAMES)), random.sample(TEAMS * 3, len(NAMES))
        for i, name in enumerate(NAMES):
            person = name, cities[i], teams[i], random.randrange(20, 66), random.randrange(100, 300)
            self.db.execute("INSERT INTO staff VALUES (?, ?, ?, ?, ?)", person)
        # The model's queries can only read, and the handler lets the tool's timeout interrupt a slow one.
        self.db.set_authorizer(lambda action, *_: sqlite3.SQLITE_OK if action in READ_ONLY else sqlite3.SQLITE_DENY)
        self.db.set_progress_handler(lambda: 0, 100_000)
        self.expected, self.last_result = self.sql(query), ""
        return "\nTable: staff(name, city, team, age, salary)"

    def sql(self, query: str) -> str:
        """Runs a query.

        Args:
            query: In SQLite.
        """
        rows = self.db.execute(query).fetchmany(3)
        self.last_result = "\n".join(", ".join(map(str, row)) for row in rows) or "No rows."
        return self.last_result

    def get_reward(self) -> float:
        """Gives 1 if the last query that ran had the result of the row's own."""
        return float(self.last_result == self.expected)


def right_answer(completions: list[list[Message]], environments: list[Staff], **kwargs: object) -> list[float]:
    """Gives 1 if the episode ends with a reply that is the expected result."""
    replies = [c[-1]["content"].strip() if c[-1]["role"] == "assistant" else None for c in completions]
    return [float(reply == environments[i].expected) for i, reply in enumerate(replies)]


def questions(names: list[str], cities: list[str], teams: list[str]) -> list[Message]:
    """Returns questions about these values, each with a query that answers it."""
    pairs = [
        (f"What is the {column} of {name}?", f"SELECT {column} FROM staff WHERE name = '{name}'")
        for name in names
        for column in ("age", "city", "salary", "team")
    ]
    groups = [(f"in {city}", f"city = '{city}'") for city in cities]
    groups += [(f"in the {team} team", f"team = '{team}'") for team in teams]
    pairs += [
        (f"What is the {word} {column} {place}?", f"SELECT {function}({column}) FROM staff WHERE {condition}")
        for place, condition in groups
        for word, function in (("highest", "MAX"), ("lowest", "MIN"), ("total", "SUM"))
        for column in ("age", "salary")
    ]
    return [{"prompt": [{"role": "user", "content": question}], "query": query} for question, query in pairs]


def demonstration(row: Message) -> Message:
    """Returns a chat for the warm start."""
    staff = Staff()
    call = {"type": "function", "function": {"name": "sql", "arguments": {"query": row["query"]}}}
    messages = [
        {"role": "user", "content": row["prompt"][0]["content"] + staff.reset(**row)},
        {"role": "assistant", "content": "", "tool_calls": [call]},
        {"role": "tool", "name": "sql", "content": staff.expected},
        {"role": "assistant", "content": staff.expected},
    ]
    parameters = {"type": "object", "properties": {"query": {"type": "string", "description": "In SQLite."}}}
    tool = {"name": "sql", "description": "Runs a query.", "parameters": parameters | {"required": ["query"]}}
    return {"messages": messages, "tools": [{"type": "function", "function": tool}]}


def main() -> None:
    random.seed(0)
    train, test = questions(NAMES[:14], CITIES[:4], TEAMS[:4]), questions(NAMES[14:], CITIES[4:], TEAMS[4:])
    # The warm start never shows SUM, which leaves something to learn from rewards.
    shown = [row for row in train if "SUM" not in row["query"]]
    warm = [demonstration(row) for row in random.sample(shown, 56)]
    for name, rows in {"sql-warm.jsonl": warm, "sql-train.jsonl": train, "sql-test.jsonl": test}.items():
        with open(name, "w") as file:
            file.writelines(json.dumps(row) + "\n" for row in rows)


if __name__ == "__main__":
    main()
