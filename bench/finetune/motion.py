"""Teaches small random models which way a mark moves in MP4 files, and scores the exports in transformers."""

import argparse
import json
import random
import tempfile
from importlib import metadata
from pathlib import Path
from typing import Any

import av
import banking77
import torch
import transformers
from banking77 import Record
from digits import MODELS, Model, train
from harness import ROOT, call
from videos import read_clip, write_video_model

QUESTION = "Which way?"
STEPS = {"left": (-1, 0), "right": (1, 0), "up": (0, -1), "down": (0, 1)}
OPPOSITE = {"left": "right", "right": "left", "up": "down", "down": "up"}
SIDE, MARK, FRAMES, RATE = 64, 16, 8, 4
TEST_CLIPS = 100


def draw_frames(rng: random.Random, direction: str) -> list[torch.Tensor]:
    """Returns a light square's way across a dark, noisy background, from a random place at a random speed."""
    distance, across = rng.randint(24, 44), rng.randint(0, SIDE - MARK)
    start = rng.randint(0, SIDE - MARK - distance)
    background = torch.randint(0, 48, (SIDE, SIDE, 3), generator=torch.Generator().manual_seed(rng.getrandbits(32)), dtype=torch.uint8)
    color = torch.tensor([rng.randint(160, 255) for _ in range(3)])
    dx, dy = STEPS[direction]
    frames = []
    for index in range(FRAMES):
        along = start + distance * index // (FRAMES - 1)
        x, y = (along, across) if dx else (across, along)
        frames.append(background.clone())
        frames[-1][y : y + MARK, x : x + MARK] = color
    return frames[:: dx + dy]


def write_clip(path: Path, frames: list[torch.Tensor], direction: str) -> Record:
    """Writes H.264, and returns the clip's row."""
    with av.open(str(path), "w") as container:
        stream = container.add_stream("libx264", rate=RATE, options={"threads": "1"})
        stream.width = stream.height = SIDE
        for frame in frames:
            container.mux(stream.encode(av.VideoFrame.from_ndarray(frame.numpy(), format="rgb24")))
        container.mux(stream.encode(None))
    messages = [{"role": "user", "content": "<video>" + QUESTION}, {"role": "assistant", "content": direction}]
    return {"messages": messages, "videos": [f"clips/{path.name}"]}


def write_splits(work: Path, clips: int) -> dict[str, list[Record]]:
    (work / "clips").mkdir()
    rng = random.Random(0)
    splits: dict[str, list[Record]] = {"test": [], "reversed": [], "train": []}
    for number in range(TEST_CLIPS + clips):
        direction = rng.choice(list(STEPS))
        frames, is_test = draw_frames(rng, direction), number < TEST_CLIPS
        splits["test" if is_test else "train"].append(write_clip(work / f"clips/{number}.mp4", frames, direction))
        if is_test:
            splits["reversed"].append(write_clip(work / f"clips/{number}-reversed.mp4", frames[::-1], OPPOSITE[direction]))
    for name, rows in splits.items():
        banking77.write(work / f"{name}.jsonl", rows)
    return splits


def count_correct(export: Path, work: Path, rows: list[Record]) -> int:
    """Returns the number of transformers' greedy replies that equal the answer."""
    loaders: Any = transformers
    model = loaders.AutoModelForImageTextToText.from_pretrained(export, dtype=torch.float32, use_kernels=False)
    processor = loaders.AutoProcessor.from_pretrained(export)
    correct = 0
    for row in rows:
        inputs = read_clip(processor, work / row["videos"][0], QUESTION)
        output = model.generate(**inputs, do_sample=False, max_new_tokens=4, pad_token_id=processor.tokenizer.eos_token_id)
        reply = processor.tokenizer.decode(output[0, inputs["input_ids"].shape[1] :], skip_special_tokens=True)
        correct += reply == row["messages"][1]["content"]
    return correct


def measure(args: argparse.Namespace, name: str, model: Model, splits: dict[str, list[Record]]) -> Record:
    words = "\n".join(["user", "assistant", "seconds", QUESTION, *STEPS])
    run = args.work / model.family.model_type
    base = write_video_model(args.work / f"base-{run.name}", model.family, model.text, model.vision, words)
    train(args.gofsdp, run, [f"--model={base}", f"--data={args.work / 'train.jsonl'}", "--train-vision"])
    result, _ = json.JSONDecoder().raw_decode((run / "result.json").read_text())
    scores = {split: count_correct(run / "model", args.work, splits[split]) for split in ("test", "reversed")}
    return {"steps": result["training_iteration"], "lr": result["config"]["train"]["lr"], "correct_of_100": scores}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--models", nargs="+", choices=MODELS, default=["qwen2.5-vl", "qwen3.5"])
    parser.add_argument("--clips", type=int, default=4000, help="to train on")
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp")
    parser.add_argument("--work", type=Path, help="a new directory that keeps the clips, the models and the runs")
    parser.add_argument("--out", type=Path, default=ROOT / "bench/finetune/results/motion.json")
    args = parser.parse_args()
    results: Record = {
        "gofsdp": call([args.gofsdp, "version"]).splitlines()[0],
        "versions": {name: metadata.version(name) for name in ("torch", "transformers", "av")},
        "clips": args.clips,
    }
    with tempfile.TemporaryDirectory() as directory:
        args.work = (args.work or Path(directory)).resolve()
        args.work.mkdir(parents=True, exist_ok=True)
        splits = write_splits(args.work, args.clips)
        for name in args.models:
            results[name] = measure(args, name, MODELS[name], splits)
            print(f"{name}: {results[name]}", flush=True)
    args.out.write_text(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
