"""Saves the rows of a trainer: the token ids that its collator makes, or with GRPO its prompts."""

from __future__ import annotations

import collections
import filecmp
import functools
import itertools
import json
import math
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from . import images, inspection, loop, models, prompts, session
from .patching import replaced, skip

IGNORED = -100
REPEATED_ITEMS = 64  # that are collated twice, and must give the same rows
Row = dict[str, Any]
# The keys of a batch that the rows express, or that follow from those.
KNOWN_KEYS = frozenset(
    "input_ids labels attention_mask position_ids completion_mask assistant_masks length seq_lengths seq_idx "
    "cu_seq_lens_q cu_seq_lens_k max_length_q max_length_k token_type_ids mm_token_type_ids pixel_values image_grid_thw "
    "prompt_input_ids prompt_attention_mask chosen_input_ids chosen_attention_mask rejected_input_ids "
    "rejected_attention_mask packed_seq_lengths".split()
)


class Reader:
    """Turns the batches of a collator into rows."""

    def __init__(self, trainer: Any) -> None:
        self.trainer = trainer
        self.tokenizer = inspection.tokenizer_of(trainer)
        self.end_token = getattr(self.tokenizer, "eos_token_id", None)
        self.padding_rows = {
            layer.padding_idx for layer in trainer.model.modules() if hasattr(layer, "num_embeddings") and layer.weight.requires_grad
        }
        self.counts: collections.Counter[str] = collections.Counter()
        self.longest = 0  # in tokens
        self.per_batch = 0  # the most rows of a batch
        self.most_items = 0  # of a batch
        self.pack = 0  # the most tokens for each item of a batch

    def refuse(self, key: str, text: str, fatal: bool = False) -> None:
        session.refuse(key, text, self.trainer.gofsdp_place, fatal)

    def lists(self, batch: Any) -> dict[str, Any]:
        given = {key for key in batch if batch[key] is not None}
        if "pixel_values_videos" in given:
            session.stop("videos", "a script's are not imported; give init the rows instead, with --model and --data")
        for key in sorted(given - KNOWN_KEYS):
            self.refuse("data_collator", f"a batch has the key {key}, which the run does not read")
        keys = given & KNOWN_KEYS - {"pixel_values"}
        return {key: batch[key].tolist() if hasattr(batch[key], "tolist") else batch[key] for key in keys}

    def unpadded(self, mask: list[Any], labels: list[int], adds_end: bool) -> slice:
        """Returns the part of a sequence that is not padding. adds_end is adds_end_tokens of its batch."""
        if 1 not in mask or isinstance(mask[0], list):
            self.refuse("attention_mask", "it is not one run of ones for each row; the run attends to all of a row")
            return slice(len(labels))
        start, end = mask.index(1), len(mask) - mask[::-1].index(1)
        if mask[start:end].count(1) != end - start:
            self.refuse("attention_mask", "it is not one run of ones for each row; the run attends to all of a row")
        lacks_end = labels[end : end + 1] == [self.end_token] and self.end_token not in labels[start:end][-2:]
        if end < len(labels) and labels[end] != IGNORED and (adds_end or lacks_end):
            end += 1  # an end token that equals the padding; no masked position predicts it
        if any(label != IGNORED for label in labels[1:start] + labels[end:]):
            self.refuse("padding", "the labels train the padding; set them to -100 there, as the run does if ignored")
        self.counts["left_padded"] += start > 0 and labels[start] != IGNORED
        return slice(start, end)

    def check_positions(self, positions: list[list[int]], masks: Any) -> None:
        """Refuses positions that skip, and joined rows that attend to each other."""
        has_masks = bool(masks) and isinstance(masks[0], list)
        kernel = str(self.trainer.model.config._attn_implementation)
        for i, sequence in enumerate(positions):
            pairs = list(itertools.pairwise(itertools.compress(sequence, masks[i]) if has_masks else sequence))
            if any(second not in (0, first + 1) for first, second in pairs):
                self.refuse("position_ids", "they skip or repeat positions; the run numbers each row's tokens from 0")
            is_one_document = has_masks and masks[i][0] in (0, 1) and max(masks[i]) == 1
            if is_one_document and "flash" not in kernel and "unsloth" not in sys.modules and any(second == 0 for _, second in pairs):
                text = "its ones let joined rows attend to each other; leave it out, as the run does if ignored"
                self.refuse("attention_mask", text)

    def examples(self, batch: Any) -> list[Row]:
        columns, rows = self.lists(batch), []
        if "labels" not in columns:
            session.stop("data_collator", "a batch has no labels, so the trainer has no loss")
        masks, positions = columns.get("attention_mask"), positions_of(columns)
        if positions and positions is columns["position_ids"]:  # with M-RoPE's axes, an image has other positions
            self.check_positions(positions, masks)
        if masks and isinstance(masks[0], int):  # the bounds of the rows in one sequence, as Qwen's VL trainer has them
            positions = [[at for a, b in itertools.pairwise(masks) for at in range(b - a)]]
            masks = None
        elif masks and positions and not isinstance(masks[0][0], list):  # Axolotl numbers the rows of a pack
            masks = [[min(value, 1) for value in mask] for mask in masks]
        adds_end = masks is not None and adds_end_tokens(masks, columns["labels"])
        for i, (ids, labels) in enumerate(zip(columns["input_ids"], columns["labels"], strict=True)):
            if len(ids) != len(labels):
                session.stop("labels", "they have another length than input_ids")
            kept = slice(None) if masks is None else self.unpadded(masks[i], labels, adds_end)
            ids, labels, starts = ids[kept], labels[kept], [0]
            if positions:
                starts += [at for at, position in enumerate(positions[i][kept]) if at and position == 0]
            self.counts["joined_labels"] += any(labels[at] != IGNORED for at in starts[1:])
            rows += [self.example(ids[a:b], labels[a:b]) for a, b in itertools.pairwise([*starts, len(ids)])]
        images.attach(batch, rows, self.trainer)
        trained = [row for row in rows if row["labels"].count(IGNORED) < len(row["labels"])]
        self.counts["untrained"] += len(rows) - len(trained) if not positions else 0
        self.per_batch = max(self.per_batch, len(rows))
        return trained

    def example(self, ids: list[int], labels: list[int]) -> Row:
        if any(label != token and label != IGNORED for token, label in zip(ids[1:], labels[1:], strict=True)):
            self.refuse("labels", "they are not the input_ids or -100; the model shifts them itself", fatal=True)
        self.counts["first_labels"] += labels[0] != IGNORED
        end = len(ids)
        while end > 1 and labels[end - 1] == IGNORED and ids[end - 1] == ids[end - 2]:  # padding without a mask
            end -= 1
        return {"input_ids": ids[:end], "labels": [IGNORED, *labels[1:end]]}

    def pairs(self, batch: Any) -> list[Row]:
        columns = self.lists(batch)
        if "pixel_values" in batch and "completion_mask" not in columns:
            session.stop("images", "pairs with images need TRL 0.29 or later")

        def select(ids: str, mask: str) -> list[list[int]]:
            return [list(itertools.compress(*row)) for row in zip(columns[ids], columns[mask], strict=True)]

        if "completion_mask" not in columns:  # up to TRL 0.28
            parts = [select(f"{part}_input_ids", f"{part}_attention_mask") for part in ("prompt", "chosen", "rejected")]
        else:
            whole, answers = select("input_ids", "attention_mask"), select("input_ids", "completion_mask")
            prompts = [ids[: len(ids) - len(answer)] for ids, answer in zip(whole, answers, strict=True)]
            half = len(whole) // 2
            if prompts[:half] != prompts[half:]:
                self.refuse("truncation_mode", "it leaves the two sides of a pair different prompts; use keep_start")
            parts = [prompts[:half], answers[:half], answers[half:]]
        rows = [
            dict(zip(("prompt_ids", "chosen_ids", "rejected_ids"), p, strict=True)) for p in zip(*parts, strict=True)
        ]
        images.attach(batch, rows, self.trainer)  # the rejected half of the batch repeats them
        self.per_batch = max(self.per_batch, len(rows))
        trained = [row for row in rows if row["prompt_ids"] and row["chosen_ids"] and row["rejected_ids"]]
        self.counts["untrained"] += len(rows) - len(trained)
        return trained

    def has_padding_row(self, row: Row) -> bool:
        """Reports whether a row has the padding_idx of a trained embedding as an input."""
        return any(not self.padding_rows.isdisjoint(ids[:-1]) for key, ids in row.items() if key.endswith("_ids"))

    def read(self, loader: Any, convert: Callable[[Any], list[Row]], limit: int | None) -> Iterator[Row]:
        """Yields the rows of a data loader in the order of its dataset. limit bounds the items of a stream."""
        for group, again in zip(groups_of(loader, limit), groups_again(loader), strict=False):
            rows = convert(loader.collate_fn(group))
            self.most_items = max(self.most_items, len(group))
            if again is not None:
                counts = self.counts.copy()
                if convert(loader.collate_fn(again)) != rows:
                    text = "a second pass gives other tokens or images; the run repeats those of one pass"
                    self.refuse("data_collator", text)
                self.counts = counts
            self.counts["packed"] += len(rows) > len(group)
            lengths = [sum(len(ids) for key, ids in row.items() if key.endswith("_ids")) for row in rows]
            self.counts["padding_rows"] += any(self.has_padding_row(row) for row in rows)
            self.longest = max([self.longest, *lengths])
            self.pack = max(self.pack, math.ceil(sum(lengths) / len(group)))
            yield from rows


def positions_of(columns: dict[str, Any]) -> Any:
    """Returns the positions of each sequence of a batch, or None. Of M-RoPE's axes, it takes the first."""
    positions = columns.get("position_ids")
    if positions and isinstance(positions[0][0], list):
        positions = positions[0]
    return positions if positions and len(positions) == len(columns["input_ids"]) else None


def adds_end_tokens(masks: list[Any], labels: list[list[int]]) -> bool:
    """Reports whether a batch trains one pad token as the end of each row, rather than whatever padding there is."""
    tails = [row[len(mask) - mask[::-1].index(1) :] for mask, row in zip(masks, labels, strict=True) if 1 in mask]
    if any(label != IGNORED for tail in tails for label in tail[1:]):
        return False
    return all(tails) or any(tail[0] != IGNORED for tail in tails if len(tail) > 1)


def is_stream(dataset: Any) -> bool:
    return not hasattr(dataset, "__len__") or type(dataset).__name__.endswith("IterableDataset")


def batch_size(loader: Any) -> int:
    """Returns the items of a batch, or of the first one if a sampler varies that."""
    return int(loader.batch_size or len(sampled_batches(loader)[0]))


@functools.cache
def sampled_batches(loader: Any) -> list[Any]:
    """Returns one epoch of a batch sampler, with its last batch. An entry of a batch is an index, or a pack's indices."""
    # Axolotl's sampler caches its batches without the last, and cuts them to the fewest that it has counted.
    with replaced(loader.batch_sampler, drop_last=False, _batches=None, _len_across_ranks=None):
        return list(iter(loader.batch_sampler))


def groups_of(loader: Any, limit: int | None) -> Iterator[list[Any]]:
    """Yields the items of a loader's dataset in their order or a batch sampler's, a batch at a time. limit bounds a stream."""
    dataset, size = loader.dataset, batch_size(loader)
    if loader.batch_size is None:
        for batch in sampled_batches(loader):
            yield [[dataset[int(i)] for i in entry] if isinstance(entry, list) else dataset[int(entry)] for entry in batch]
        return
    items = itertools.islice(dataset, limit) if is_stream(dataset) else (dataset[i] for i in range(len(dataset)))
    while group := list(itertools.islice(items, size)):
        yield group


def groups_again(loader: Any) -> Iterator[list[Any] | None]:
    """Returns the second epoch's reading of the first groups, and then None."""
    groups = []
    if not is_stream(loader.dataset):
        set_epoch = getattr(loader.dataset, "set_epoch", skip)
        set_epoch(1)
        groups = list(itertools.islice(groups_of(loader, None), math.ceil(REPEATED_ITEMS / batch_size(loader))))
        set_epoch(0)
    return itertools.chain(groups, itertools.repeat(None))


def check_sampler(trainer: Any, loader: Any) -> None:
    """Refuses an epoch without each item once, unless the script's own method for it is refused. A batch sampler may drop some."""
    is_refused = any(finding.key.endswith(("sampler", "dataloader")) for finding in session.refusals)
    if is_refused or is_stream(loader.dataset):
        return
    if loader.batch_size is None:
        entries = itertools.chain.from_iterable(sampled_batches(loader))
        seen = {int(i) for entry in entries for i in (entry if isinstance(entry, list) else [entry])}
        if missing := len(loader.dataset) - len(seen):
            session.differ("sampler", f"its first epoch leaves out {missing} of {len(loader.dataset)} rows, and the run never trains those")
    elif sorted(map(int, loader.sampler)) != list(range(len(loader.dataset))):
        text = f"{type(loader.sampler).__name__} repeats or skips rows; the run trains each once in an epoch"
        session.refuse("sampler", text, trainer.gofsdp_place)


def first_ids(loader: Any) -> list[Any]:
    """Returns the tokens and labels of a loader's first batch."""
    batch = loader.collate_fn(next(groups_of(loader, None)))
    return [batch[key].tolist() for key in sorted(batch) if key.endswith(("input_ids", "labels"))]


def first_batches(loader: Any, gpus: int) -> loop.Batches:
    """Returns one rank's share of an unsharded loader, with its first batch in place of each."""
    length = None
    if not is_stream(loader.dataset):
        length = len(loader) // gpus if loader.drop_last else math.ceil(len(loader) / gpus)
    return loop.Batches(loader.collate_fn(next(groups_of(loader, None), [])), loader.dataset, length)


def write(name: str, rows: Iterable[Row]) -> int:
    count = 0
    with open(session.ROWS / name, "w", encoding="utf-8") as file:
        for row in rows:
            file.write(json.dumps(row, separators=(",", ":"), default=lambda value: value.tolist()) + "\n")
            count += 1
    if count == 0:
        (session.ROWS / name).unlink()
    return count


def check_replies(tokenizer: Any, count: int) -> None:
    """Refuses generation before training, if the count training rows may hold its replies or be selected by them."""

    def has_reply(line: str) -> bool:
        tokens = (value for key, value in json.loads(line).items() if key.endswith("_ids") and isinstance(value, list))
        texts = [] if tokenizer is None else map(tokenizer.decode, tokens)
        return any(models.PLACEHOLDER in text.lower() for text in [line, *texts])

    lines = (line for path in session.ROWS.glob("*.jsonl") for line in path.read_text(encoding="utf-8").splitlines())
    has_replies = any(map(has_reply, lines))
    if not models.generations:
        if has_replies:
            text = f"the rows have {models.PLACEHOLDER}, an earlier import's stand-in for a reply; delete the file that caches them"
            session.refuse("generate", text, fatal=True)
    elif has_replies:
        text = "the rows have the model's replies, and init reads no weights; let a run without init save the rows in a file"
        session.refuse("generate", text, models.generations[0], fatal=True)
    elif len(models.generations) >= count:
        text = "the model's replies may select the rows, and init reads no weights; if ignored, they are placeholders"
        session.refuse("generate", text, models.generations[0])
    else:
        session.differ("generate", f"the replies before training, at {models.generations[0]}, were placeholders")


def held_out_sets(trainer: Any) -> list[Any]:
    sets = trainer.eval_dataset
    if isinstance(sets, dict) and len(sets) > 1:
        session.differ("eval_dataset", "its parts share one held-out loss")
    return [] if sets is None else list(sets.values()) if isinstance(sets, dict) else [sets]


def stream_limit(args: Any, gpus: int) -> int | None:
    step = args.per_device_train_batch_size * args.gradient_accumulation_steps * gpus
    return args.max_steps * step if args.max_steps > 0 else None


def save_prompts(trainer: Any, reader: prompts.Reader, gpus: int) -> dict[str, Any]:
    """Writes GRPO's train.jsonl and validation.jsonl, and returns their numbers of rows."""
    train = write("train.jsonl", reader.read(trainer.train_dataset, stream_limit(trainer.args, gpus)))
    parts = [reader.read(part, None) for part in held_out_sets(trainer)]
    validation = write("validation.jsonl", itertools.chain(*parts))
    if train and validation and filecmp.cmp(session.ROWS / "train.jsonl", session.ROWS / "validation.jsonl", shallow=False):
        session.differ("eval_dataset", "it is trained on, so the run has no held-out rows")
        (session.ROWS / "validation.jsonl").unlink()
        validation = 0
    return {"train": train, "validation": validation, "images": images.used}


def save_tokens(trainer: Any, loader: Any, objective: str, gpus: int) -> dict[str, Any]:
    """Writes train.jsonl and validation.jsonl, and returns their numbers of rows."""
    reader, limit = Reader(trainer), stream_limit(trainer.args, gpus)
    convert = reader.pairs if objective == "dpo" else reader.examples
    result: dict[str, Any] = {"train": write("train.jsonl", reader.read(loader, convert, limit))}
    counts, items = reader.counts.copy(), batch_size(loader)
    result["pack"] = reader.pack if counts["packed"] else 0
    is_joined = not counts["packed"] and reader.per_batch < reader.most_items
    result["per_batch"] = reader.per_batch if is_joined else items
    result["is_joined"] = is_joined
    if is_joined:
        session.differ("data_collator", "it joins items, and the run keeps those of one pass together in every epoch")
    parts = [reader.read(trainer.get_eval_dataloader(part), convert, None) for part in held_out_sets(trainer)]
    result["validation"] = write("validation.jsonl", itertools.chain(*parts))
    if counts["untrained"]:
        session.differ("", f"{counts['untrained']} rows have no trained token and are left out, so the steps repeat the others more often")
    if counts["padding_rows"]:
        session.differ("pad_token_id", "the rows have this token, and the run trains its input embedding, which PyTorch does not")
    if counts["joined_labels"]:
        session.differ("data_collator", "a row's first token is never trained, whereas the script trains it after the row before")
    if counts["left_padded"]:
        session.differ("padding_side", "a row's first token is never trained, whereas left padding trains it")
    weighs_tokens = getattr(trainer, "model_accepts_loss_kwargs", False)
    counts_first = session.version("transformers").startswith("4.") and "unsloth" not in sys.modules
    if counts["first_labels"] and weighs_tokens and counts_first:
        text = "transformers 4 also counts each row's first token in the loss's divisor, so its loss is lower"
        session.differ("", text)
    return result | {"longest": reader.longest, "images": images.used}
