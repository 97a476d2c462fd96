"""The request of gofsdp init, and the result that it reads."""

from __future__ import annotations

import dataclasses
import importlib.metadata
import json
import os
import sys
from pathlib import Path
from typing import Any, NoReturn

from . import origin

DIRECTORY = Path(__file__).resolve().parent.parent
ROWS = DIRECTORY / "rows"
LIBRARIES = ("torch", "transformers", "peft", "accelerate", "datasets")


@dataclasses.dataclass
class Finding:
    """A refusal or a difference. Unless a refusal is fatal, --ignore KEY accepts it."""

    key: str
    text: str
    place: str
    fatal: bool = False


refusals: list[Finding] = []
differences: list[Finding] = []


def refuse(key: str, text: str, place: str | None = None, fatal: bool = False) -> None:
    """Records a refusal, by default at the script's current line. The script goes on, so that all are listed."""
    finding = Finding(key, text, origin.current_place() if place is None else place, fatal)
    if finding not in refusals:
        refusals.append(finding)


def stop(key: str, text: str) -> NoReturn:
    """Ends the script with a refusal after which it cannot go on."""
    refuse(key, text, fatal=True)
    finish()


def differ(key: str, text: str) -> None:
    if (finding := Finding(key, text, "")) not in differences:
        differences.append(finding)


def version(library: str) -> str:
    try:
        return importlib.metadata.version(library)
    except importlib.metadata.PackageNotFoundError:
        return ""


def finish(**result: Any) -> NoReturn:
    """Writes the result and exits at once, so that no finally block or exit handler saves or uploads anything."""
    result["refusals"] = [dataclasses.asdict(finding) for finding in refusals]
    result["differences"] = [dataclasses.asdict(finding) for finding in differences]
    libraries = [*LIBRARIES, *sys.modules.keys() & {"trl", "unsloth"}]
    result["versions"] = {name: version(name) for name in libraries} | {"python": sys.version.split()[0]}
    try:
        (DIRECTORY / "result.json").write_text(json.dumps(result), encoding="utf-8")
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(0)
