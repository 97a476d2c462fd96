"""A reward for Countdown: reach a target with arithmetic on some numbers, each used once.

The target is in the prompt, so comparing a reply's result with it would reward copying.
"""

import ast
import json
import operator
import re
from collections.abc import Callable
from fractions import Fraction

Chat = list[dict[str, str]]

MAX_LENGTH = 200
OPERATORS: dict[type[ast.operator], Callable[[Fraction, Fraction], Fraction]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.truediv,
}


def evaluate(node: ast.expr, used: list[int]) -> Fraction:
    """Computes an expression exactly, and adds its numbers to used. It runs no code."""
    if isinstance(node, ast.Constant) and type(node.value) is int:
        used.append(node.value)
        return Fraction(node.value)
    if isinstance(node, ast.BinOp) and type(node.op) in OPERATORS:
        return OPERATORS[type(node.op)](evaluate(node.left, used), evaluate(node.right, used))
    raise ValueError("not arithmetic")


def is_solution(reply: str, numbers: list[int], target: int) -> bool:
    """Checks the expression in the last <answer> tags after any reasoning."""
    final = reply.split("</think>")[-1].split("<think>")[0]
    answers = re.findall(r"<answer>([^<]*)</answer>", final)
    if not answers or len(answers[-1]) > MAX_LENGTH:
        return False
    expression, _, claimed = answers[-1].partition("=")
    used: list[int] = []
    try:
        value = evaluate(ast.parse(expression.strip(), mode="eval").body, used)
    except (SyntaxError, ValueError, ZeroDivisionError):
        return False
    is_right = value == target and claimed.strip() in ("", str(target))
    return is_right and sorted(used) == sorted(numbers)


def reaches_target(
    completions: "list[Chat | str]", nums: list[list[int]], target: list[int], **kwargs: object
) -> list[float]:
    """Gives 1 for an expression that uses all of its row's numbers and equals its target."""
    rewards = []
    for i, completion in enumerate(completions):
        reply = completion if isinstance(completion, str) else completion[0]["content"]
        numbers = json.loads(str(nums[i]))  # a CSV file has the list as text
        rewards.append(float(is_solution(reply, numbers, int(target[i]))))
    return rewards
