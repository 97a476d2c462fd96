"""Finds how to load a tokenizer that a reward uses, so that it works as the script's does."""

from __future__ import annotations

import os
import sys
from typing import Any

from . import origin
from .definitions import Unwritable

SETTINGS = (
    "chat_template bos_token eos_token pad_token unk_token padding_side truncation_side model_max_length "
    "clean_up_tokenization_spaces split_special_tokens"
).split()
SAMPLE = " It's 12,345.6 ,  Über-café ﬁn\u0301\n\n\t中文 <think>\\boxed{x}</think> "


def behavior(tokenizer: Any) -> list[Any]:
    ids = tokenizer.encode(SAMPLE + " ".join(sorted(tokenizer.get_added_vocab())))
    texts = [tokenizer.decode(ids, skip_special_tokens=skips) for skips in (False, True)]
    return [ids, texts, len(tokenizer), tokenizer.get_added_vocab(), set(tokenizer.all_special_ids)]


def changed_settings(hint: str, tokenizer: Any) -> dict[str, Any]:
    """Returns the attributes to assign after AutoTokenizer.from_pretrained(tokenizer.name_or_path)."""
    if os.path.exists(tokenizer.name_or_path):
        raise Unwritable(f"{hint} is a tokenizer from a local folder, which other nodes may lack")
    try:
        loaded = sys.modules["transformers"].AutoTokenizer.from_pretrained(tokenizer.name_or_path)
    except Exception as error:
        raise Unwritable(f"{hint} is a tokenizer that its name alone does not load") from error
    changed = {name: getattr(tokenizer, name, None) for name in SETTINGS if getattr(tokenizer, name, None) != getattr(loaded, name, None)}
    for name, value in changed.items():
        setattr(loaded, name, value)
    has_own_code = not origin.is_installed(type(tokenizer).__module__) or any(map(origin.foreign_function, vars(tokenizer).values()))
    if has_own_code or behavior(loaded) != behavior(tokenizer):
        raise Unwritable(f"{hint} is a tokenizer whose tokens or code the script has changed")
    return changed
