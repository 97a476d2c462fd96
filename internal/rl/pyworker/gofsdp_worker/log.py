"""What the user's functions log, and the warnings about them."""

from __future__ import annotations

import re
import sys

from .errors import RewardError
from .values import to_number

MAX_METRICS, MAX_METRIC_NAME = 32, 64  # each name becomes a column


class Log:
    def __init__(self) -> None:
        self.metric_names: set[str] = set()
        self.logged: dict[str, dict[str, float]] = {}  # by the current call
        self.warnings: list[str] = []  # of all calls, without repeats

    def warn_once(self, message: str) -> None:
        if message not in self.warnings:
            self.warnings.append(message)

    def log_extra(self, *args: object, **kwargs: object) -> None:
        self.warn_once("calls log_extra, whose values are not recorded; use log_metric, or a reward of weight 0")

    def log_metric(self, name: object, value: object) -> None:
        """Adds a value to a mean. The name keeps only characters that CSV, MLflow and Prometheus all accept."""
        key = re.sub(r"\W", "_", str(name))[:MAX_METRIC_NAME] or "_"
        try:
            number = to_number(value)
        except RewardError:
            self.warn_once("passes log_metric a value that is not a finite number, which is not recorded")
            return
        if key not in self.metric_names and len(self.metric_names) == MAX_METRICS:
            self.warn_once(f"passes log_metric more than {MAX_METRICS} names, and the later ones are not recorded")
        elif number is not None:
            self.metric_names.add(key)
            total = self.logged.setdefault(key, {"sum": 0.0, "count": 0})
            limit = sys.float_info.max  # JSON has no infinity
            total["sum"] = max(-limit, min(total["sum"] + number, limit))
            total["count"] += 1
