"""Writes prompts.jsonl and orders-test.jsonl into the working directory: questions about orders.

Only the test rows have answers. The two files share no name, city or sentence form.
"""

import json
import random

NAMES = "Maria Omar Chen Priya Jonas Elena Tom Aisha Pedro Nina Victor Sara Ivan Lucy Hugo Emma".split()
CITIES = "Lisbon Oslo Dublin Lima Paris Vienna Cairo Tokyo Madrid Prague Boston Athens Milan Seoul Rome Sydney".split()
ITEMS = ["three lamps", "seven chairs", "two kettles", "five rugs", "a desk", "ten mugs"]
ORDERS = [
    "Yesterday {name} ordered {item} for the office in {city}.",
    "{name} wants {item} shipped to {city}.",
    "Please send {item} to {city}, as {name} requested.",
    "Our {city} shop sold {item} to {name}.",
    "An order of {item} came from {name} in {city}.",
    "In {city}, {name} has just bought {item}.",
]
QUESTIONS = {
    "city": "Extract the city from this order. Reply with one word.\n\n{}",
    "name": "{}\n\nWho placed the order? Answer with the name only.",
}


def write(path: str, rows: int, names: list[str], cities: list[str], orders: list[str], with_answers: bool) -> None:
    """Writes distinct rows, the same ones in every run."""
    rng = random.Random(0)
    answers: dict[str, str] = {}
    while len(answers) < rows:
        values = {"name": rng.choice(names), "city": rng.choice(cities), "item": rng.choice(ITEMS)}
        asked = rng.choice(list(QUESTIONS))
        answers[QUESTIONS[asked].format(rng.choice(orders).format(**values))] = values[asked]
    with open(path, "w", encoding="utf-8") as file:
        for prompt, answer in answers.items():
            print(json.dumps({"prompt": prompt, "answer": answer} if with_answers else {"prompt": prompt}), file=file)


if __name__ == "__main__":
    write("prompts.jsonl", 120, NAMES[:10], CITIES[:10], ORDERS[:4], with_answers=False)
    write("orders-test.jsonl", 50, NAMES[10:], CITIES[10:], ORDERS[4:], with_answers=True)
