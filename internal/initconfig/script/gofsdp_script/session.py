"""The request of gofsdp init, and the result that it reads."""

from __future__ import annotations

import dataclasses
import importlib.metadata
import json
import os
import sys
from pathlib import Path
from typing import Any, NoReturn

from . import origin, processes

DIRECTORY = Path(__file__).resolve().parent.parent
ROWS = DIRECTORY / "rows"
CHILD_RESULT, CHILD_FINDINGS = DIRECTORY / "child.json", DIRECTORY / "findings.jsonl"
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


def add(findings: list[Finding], finding: Finding) -> None:
    if finding in findings:
        return
    findings.append(finding)
    if not processes.is_root():
        with open(CHILD_FINDINGS, "a", encoding="utf-8") as file:
            file.write(json.dumps([findings is refusals, dataclasses.asdict(finding)]) + "\n")


def refuse(key: str, text: str, place: str | None = None, fatal: bool = False) -> None:
    """Records a refusal, by default at the script's current line. The script goes on, so that all are listed."""
    add(refusals, Finding(key, text, origin.current_place() if place is None else place, fatal))


def stop(key: str, text: str) -> NoReturn:
    """Ends the script with a refusal after which it cannot go on."""
    refuse(key, text, fatal=True)
    finish()


def differ(key: str, text: str) -> None:
    add(differences, Finding(key, text, ""))


def summary(error: BaseException) -> str:
    """Returns an exception's type and the start of its message."""
    return f"{type(error).__name__}: {str(error).strip().partition(chr(10))[0][:200]}"


def version(library: str) -> str:
    try:
        return importlib.metadata.version(library)
    except importlib.metadata.PackageNotFoundError:
        return ""


def write_result(result: dict[str, Any]) -> None:
    """Writes the root's result for init, or a child's for the root."""
    libraries = [*LIBRARIES, *sys.modules.keys() & {"trl", "unsloth"}]
    result.setdefault("versions", {name: version(name) for name in libraries} | {"python": sys.version.split()[0]})
    if processes.is_root():
        for line in CHILD_FINDINGS.read_text(encoding="utf-8").splitlines() if CHILD_FINDINGS.exists() else []:
            is_refusal, fields = json.loads(line)
            add(refusals if is_refusal else differences, Finding(**fields))
        result["refusals"] = [dataclasses.asdict(finding) for finding in refusals]
        result["differences"] = [dataclasses.asdict(finding) for finding in differences]
    partial = DIRECTORY / f"result-{os.getpid()}.json"
    partial.write_text(json.dumps(result), encoding="utf-8")
    partial.replace(DIRECTORY / "result.json" if processes.is_root() else CHILD_RESULT)


def finish(**result: Any) -> NoReturn:
    """Writes the result and ends all of the script's processes, so that no finally block or exit handler saves or uploads."""
    try:
        processes.flush_files()
        write_result(result)
        processes.remove_semaphores()
        processes.end_others()
    finally:
        os._exit(0)
