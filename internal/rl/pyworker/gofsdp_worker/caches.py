"""Finds replies that DSPy takes from its cache, which is on by default. The endpoint sees nothing of those calls."""

from __future__ import annotations

import sys
from typing import Any


class CacheWatch:
    def __init__(self, model_name: str) -> None:
        self.model_name = model_name
        self.is_installed = False
        self.has_hit = False  # for the model in training; a judge may use the cache

    def install(self) -> None:
        """Begins to watch once DSPy is imported, which an episode may do."""
        cache = getattr(sys.modules.get("dspy.clients.cache"), "Cache", None)
        if self.is_installed or cache is None or not hasattr(cache, "get"):
            return
        self.is_installed = True
        look_up = cache.get

        def note_hit(instance: object, request: Any, *args: object, **kwargs: object) -> object:
            reply = look_up(instance, request, *args, **kwargs)
            body = request.get("request", request) if isinstance(request, dict) else None  # it depends on the engine
            model = body.get("model") if isinstance(body, dict) else None
            if reply is not None and str(model).rpartition("/")[2] == self.model_name:
                self.has_hit = True
            return reply

        cache.get = note_hit
