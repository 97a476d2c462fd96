"""Advises a wrapper with verl's signature for a reward function that follows no supported trainer."""

from __future__ import annotations

import re

# What a parameter's name must say to receive each of verl's arguments. The first pattern that matches wins.
MEANINGS = {
    "data_source": r"data_source",
    "extra_info": r"extra_info",
    "ground_truth": r"truth|gold|label|target|reference|expected|^(gt|answer|solution)s?$",
    "solution_str": r"respon|repl(y|ies)|completion|pred|output|generat|solution_str|^texts?$",
}
# By the required parameters: the trainer, and the wrapper's body. OpenRLHF's queries begin with the prompt.
KNOWN = {
    ("queries", "prompts", "labels"): (
        "OpenRLHF",
        "r = {name}([prompt_str + solution_str], [prompt_str], [ground_truth]); "
        "return (r['rewards'] if isinstance(r, dict) else r)[0]",
    ),
    ("args", "sample"): (
        "slime",
        "from types import SimpleNamespace as S; "
        "return {name}(S(), S(prompt=prompt_str, response=solution_str, label=ground_truth, metadata=extra_info))",
    ),
}


def match_parameters(required: list[str]) -> dict[str, str]:
    """Returns the argument of each parameter whose name tells it."""
    sources: dict[str, str] = {}
    for source, pattern in MEANINGS.items():
        matches = [p for p in required if p not in sources and re.search(pattern, p)]
        if matches:
            sources[matches[-1 if source == "ground_truth" else 0]] = source
    if len(required) == 1 and required[0] in sources:  # a reward cannot do without the reply
        sources[required[0]] = "solution_str"
    return sources


def describe_wrapper(entry: str, required: list[str]) -> str:
    file, _, name = entry.rpartition(":")
    wrapper = name.replace(".", "_") + "_reward"
    problem = "its signature is not that of TRL, verl, ms-swift or EasyR1"
    task = "check its arguments"
    parameters = "prompt_str, solution_str, ground_truth, extra_info"
    sources = match_parameters(required)
    reply = next((p for p in sources if sources[p] == "solution_str"), None)
    if known := KNOWN.get(tuple(required)):
        problem = f"it has the signature of {known[0]}"
        body = known[1].format(name=name)
    elif reply is None:
        task = "replace each ... with one of its parameters (solution_str is the reply) or a value"
        body = f"return {name}({', '.join(f'{p}=...' for p in required)})"
    else:
        if reply.endswith("s"):
            sources = {p: source + "s" for p, source in sources.items()}
        parameters = ", ".join(sources[p] for p in required if p in sources)
        arguments = ", ".join(f"{p}={sources.get(p, '...')}" for p in required)
        body = f"return {name}({arguments})"
    line = f"def {wrapper}({parameters}): {body}"
    return f"{problem}; add this line to {file}, {task}, and name {file}:{wrapper}\n  {line}"
