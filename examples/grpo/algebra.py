"""A reward for answers that need algebra, such as (x+1)^2 for x^2+2x+1. Needs `pip install math-verify==0.9.0`.

Do not name this file math_verify.py, or call it from a thread: the package times out with signal.alarm,
which works only on the main thread.
"""

import re

from math_verify import parse, verify

BOX = "\\boxed{"


def last_box(text: str) -> str:
    """Returns the content of the last box, or "" if there is none or it is not closed."""
    _, found, rest = text.rpartition(BOX)
    depth = 1
    for token in re.finditer(r"\\.|[{}]", rest if found else ""):
        depth += {"{": 1, "}": -1}.get(token[0], 0)
        if depth == 0:
            return rest[: token.start()].strip()
    return ""


def equivalent(solution_str: str, ground_truth: object) -> float | None:
    """Gives 1 if the last box after any reasoning equals the row's answer, and None if the row has none.

    With verl's signature, ground_truth is the row's answer whatever its column. It may be a worked solution.
    A reply that math_verify cannot parse or compare within its timeouts earns 0.
    """
    reference = "" if ground_truth is None else str(ground_truth)
    expected = last_box(reference) or reference.rpartition("####")[2].strip().strip("$")
    if not expected:
        return None
    reply = solution_str.rpartition("</think>")[2]
    answer = "" if "<think>" in reply else last_box(reply)
    if not answer:
        return 0.0
    return float(answer == expected or verify(parse(BOX + expected + "}"), parse(BOX + answer + "}")))
