"""The arguments of each operation. A Go struct has the same name and fields, and may send null for an empty list."""

from __future__ import annotations

from typing import Any, TypedDict

Result = dict[str, Any]


class Run(TypedDict):
    steps: int
    steps_per_epoch: float
    columns: list[str] | None
    keeps_messages: bool
    episodes_ended: bool


class Completion(TypedDict):
    prompt: str
    row: str
    has_cells: bool
    text: str
    ids: list[int] | None
    turns: int
    truncated: bool
    messages: str
    episode: int


class Start(TypedDict):
    prompt: str
    row: str
    has_cells: bool
    seed: int
    factory: str


class Player(Start):
    url: str
    key: str


class Activity(TypedDict):
    calls: int
    pending: bool
    stopped: bool


class ToolCall(TypedDict):
    name: str
    arguments: str


class LoadRequest(TypedDict):
    """What the operations that import the user's code share."""

    function: str
    module: str
    ambiguous: bool
    path: list[str] | None
    last_path: list[str] | None
    seed: int


class LoadAdvantagesRequest(LoadRequest):
    pass


class LoadToolRequest(LoadRequest):
    pass


class LoadRewardRequest(LoadRequest):
    max_completion_length: int
    arguments: str


class LoadEnvironmentRequest(LoadRequest):
    instance_seed: str
    done_attribute: str
    may_fail: bool
    release_timeout: float


class LoadEpisodeRequest(LoadRequest):
    model_name: str
    score_refusal: str


class BatchRequest(TypedDict):
    """What the operations on completions share."""

    function: str
    seed: int
    rank: int
    step: int
    run: Run
    batch: list[Completion]


class ScoreRequest(BatchRequest):
    quiet: bool
    trial: bool
    rendered_prompts: list[str] | None
    replies: list[str]
    ground_truths: list[str]


class AdvantagesRequest(BatchRequest):
    group: dict[str, Any]
    sequence_ratios: bool


class GetRewardRequest(BatchRequest):
    timeout: float


class ResetRequest(TypedDict):
    function: str
    run: Run
    starts: list[Start]
    images: bool
    timeout: float


class CallRequest(TypedDict):
    episode: int
    calls: list[ToolCall]
    seed: int
    max_bytes: int
    images: bool
    timeout: float


class PlayRequest(TypedDict):
    function: str
    run: Run
    players: list[Player] | None
    activity: dict[str, Activity]
    timeout: float


class ReleaseRequest(TypedDict):
    timeout: float


class InspectRequest(TypedDict):
    pass
