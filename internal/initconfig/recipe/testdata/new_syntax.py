"""Writes a reward that uses what Python 3.14 and 3.15 added, and prints the written reward's score. The argument is a directory."""

import importlib
import sys
from pathlib import Path

REWARD = """
import dataclasses
{lazy}import decimal
{lazy}from statistics import mean

@dataclasses.dataclass
class Base:
    weight: Missing = 1

@dataclasses.dataclass
class Length(Base):
    bonus: Missing = 0

    def __call__(self, completions: Missing, /, offset=1, *, factor=2, **_) -> Missing:
        return [float(decimal.Decimal(mean(map(len, completions)) * self.weight * factor + self.bonus - offset))]

reward = Length(bonus=3)
"""

Path(sys.argv[1], "original.py").write_text(REWARD.format(lazy="lazy " if sys.version_info >= (3, 15) else ""))
sys.path.insert(0, sys.argv[1])
Writer = importlib.import_module("gofsdp_script.writer").Writer
Secrets = importlib.import_module("gofsdp_script.credentials").Secrets

writer = None
for _ in range(2):  # the first is the survey
    writer = Writer(Secrets(""), writer)
    name = writer.write("reward", importlib.import_module("original").reward)
written = {"__name__": "__main__"}
exec(writer.source(), written)
print(written[name](["a", "abc"]))
