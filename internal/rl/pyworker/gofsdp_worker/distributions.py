"""Lists the installed packages."""

from __future__ import annotations

import json
import re

from .messages import Result


def list_distributions() -> list[Result]:
    """Describes the installed packages, as installed.go defines it. One with damaged metadata is left out."""
    import importlib.metadata

    found = []
    for d in importlib.metadata.distributions():
        try:
            metadata, origin = d.metadata, json.loads(d.read_text("direct_url.json") or "{}")  # PEP 610
            files = d.read_text("RECORD") or d.read_text("top_level.txt") or ""
            required = [line for line in d.requires or [] if not re.search(r";.*\bextra\b", line)]
            archive = origin.get("archive_info", {}).get("hash", "").rpartition("=")[2]
            found.append(
                {
                    "name": metadata["Name"].strip(),
                    "version": metadata["Version"].strip(),
                    "modules": sorted(set(re.findall(r"^(\w+)(?:/|\.py,|\.[\w.-]*so,|$)", files, re.MULTILINE))),
                    "requires": re.findall(r"^[\w.-]+", "\n".join(required), re.MULTILINE),
                    "direct": bool(origin),
                    "content": archive or origin.get("vcs_info", {}).get("commit_id", ""),
                }
            )
        except Exception:
            continue
    return found
