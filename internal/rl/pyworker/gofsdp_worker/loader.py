"""The script that starts the supervisor or the worker, as its first argument says. child.go passes the package's
sources in environment variables, so that no file is written and no directory joins the import path.
"""

from __future__ import annotations

import importlib
import importlib.machinery
import os
import sys
from types import ModuleType

PACKAGE = "gofsdp_worker"
PREFIX = "GOFSDP_PYTHON_SOURCE_"  # of the variables, which end with a file's name without .py
MAIN_MODULES = {"REWARD_SUPERVISOR": "supervisor", "REWARD_WORKER": "worker"}


class SourceImporter:
    """Finds and loads the modules of PACKAGE, each when it is first imported."""

    def __init__(self, sources: dict[str, str]) -> None:
        self.sources = {f"{PACKAGE}.{name}".removesuffix(".__init__"): source for name, source in sources.items()}

    def find_spec(self, name: str, path: object, target: object = None) -> importlib.machinery.ModuleSpec | None:
        if name not in self.sources:
            return None
        # Deriving from importlib.abc.Loader would slow every start.
        return importlib.machinery.ModuleSpec(name, self, is_package=name == PACKAGE)  # type: ignore[arg-type]

    def create_module(self, spec: importlib.machinery.ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        exec(compile(self.sources[module.__name__], f"<{module.__name__}>", "exec"), vars(module))


def main() -> None:
    module = MAIN_MODULES[sys.argv.pop(1)]
    read = os.environ.pop if module == "worker" else os.environ.__getitem__  # the user's processes inherit none
    sources = {name.removeprefix(PREFIX): read(name) for name in list(os.environ) if name.startswith(PREFIX)}
    sys.meta_path.insert(0, SourceImporter(sources))
    importlib.import_module(f"{PACKAGE}.{module}").main()


if __name__ == "__main__":
    main()
