"""Trains a small random model on handwritten digits, in gofsdp and in PyTorch. README.md describes the method."""

import argparse
import csv
import gzip
import json
import random
import subprocess
import tempfile
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from statistics import mean

import banking77
from banking77 import Record
from harness import ROOT, call
from multimodal import QWEN25_VL, QWEN35, Family, ImageExample, ImagePeer, chat, collate, write_model
from PIL import Image

QWEN35_TEXT = {
    "hidden_size": 128,
    "intermediate_size": 256,
    "num_hidden_layers": 2,
    "layer_types": ["linear_attention", "full_attention"],
    "num_attention_heads": 2,
    "num_key_value_heads": 1,
    "head_dim": 64,
    "linear_num_key_heads": 2,
    "linear_num_value_heads": 2,
    "linear_key_head_dim": 32,
    "linear_value_head_dim": 32,
    "rope_parameters": {
        "rope_type": "default",
        "rope_theta": 10000,
        "partial_rotary_factor": 0.25,
        "mrope_section": [3, 3, 2],
    },
}
QWEN35_VISION = {"depth": 2, "hidden_size": 64, "intermediate_size": 128, "num_heads": 2, "num_position_embeddings": 16}
QWEN25_TEXT = {
    "hidden_size": 128,
    "intermediate_size": 256,
    "num_hidden_layers": 2,
    "num_attention_heads": 2,
    "num_key_value_heads": 1,
    "rope_parameters": {"rope_type": "default", "rope_theta": 10000, "mrope_section": [8, 12, 12]},
}
QWEN25_VISION = {"depth": 2, "hidden_size": 80, "intermediate_size": 108, "num_heads": 1, "fullatt_block_indexes": [1]}
NARROW_TEXT = QWEN25_TEXT | {"hidden_size": 64, "intermediate_size": 128, "num_attention_heads": 1}
# Four patches of 8 features cannot hold 64 pixels, so a frozen random tower loses part of the image.
NARROW_VISION = QWEN25_VISION | {"hidden_size": 8, "intermediate_size": 32}
QUESTION = "Which digit?"
TEST_ROWS = 500
# init's rate and epochs are for pretrained weights.
# Before the loss converges, the order of the rows moves the accuracy by ten points.
SETTINGS = ["train.lr=0.001", "train.epochs=15", "train.schedule=linear", "train.export_best=false", "train.patience=0"]
NARROW_SETTINGS = (
    "train.epochs=20",
    "train.examples_per_step=32",
    "train.max_examples_per_step=32",
    "train.optimizer.weight_decay=0",
    "train.drift=false",
    "scaling.threads=1",
)


@dataclass(frozen=True)
class Model:
    family: Family
    text: Record
    vision: Record
    image_tokens: int = 4
    words: str = ""  # see write_model
    settings: tuple[str, ...] = ()  # override SETTINGS
    train_tower: bool = False  # in both programs; a further run of gofsdp keeps it frozen


MODELS = {
    "qwen3.5": Model(QWEN35, QWEN35_TEXT, QWEN35_VISION),
    "qwen2.5-vl": Model(QWEN25_VL, QWEN25_TEXT, QWEN25_VISION),
    "narrow-tower": Model(
        QWEN25_VL,
        NARROW_TEXT,
        NARROW_VISION,
        image_tokens=1,
        words=f"user\nassistant\n{QUESTION}",
        settings=NARROW_SETTINGS,
        train_tower=True,
    ),
}


def write_images(table: Path, work: Path) -> list[tuple[Path, str]]:
    """Writes each row of 8 × 8 levels from 0 to 16 as a PNG file. Returns the files with their digits, shuffled."""
    images = []
    with gzip.open(table, "rt") as file:
        for number, (*levels, digit) in enumerate(csv.reader(file)):
            path = work / f"{number}.png"
            Image.frombytes("L", (8, 8), bytes(int(level) * 255 // 16 for level in levels)).save(path)
            images.append((path, digit))
    random.Random(0).shuffle(images)
    return images


def train_peer(peer: ImagePeer, examples: list[ImageExample], settings: Record, steps: int, seed: int) -> None:
    """Trains for gofsdp's numbers of epochs and steps, with its optimizer and schedule."""
    peer.configure(settings)
    rng = random.Random(seed)
    order = [x for _ in range(settings["epochs"]) for x in rng.sample(examples, len(examples))]
    for step in range(steps):
        peer.set_rate(step, steps)
        peer.step([collate(order[step * len(order) // steps : (step + 1) * len(order) // steps])])


def train(gofsdp: Path, run: Path, init_flags: list[str]) -> None:
    """Runs init and its config, with run as the run directory."""
    config = run.with_suffix(".yaml")
    call([gofsdp, "init", config, *init_flags])
    place = [f"--set=run.storage_path={run.parent}", f"--set=run.name={run.name}"]
    call([gofsdp, "train", config, "--set=scaling.device=cpu", *place])


def measure(gofsdp: Path, work: Path, model: Model, splits: dict[str, list[Record]], seed: int) -> Record:
    """Returns the accuracies of one random model's training in both programs."""
    base, run, frozen = work / f"base-{seed}", work / f"run-{seed}", work / f"frozen-{seed}"
    write_model(base, model.family, model.text, model.vision, model.image_tokens, model.words, seed)
    settings = [*SETTINGS, *model.settings, f"data.seed={seed}"]
    settings += [f"data.validation={work / 'validation.jsonl'}", f"data.cache_dir={work / 'cache'}"]
    flags = [f"--model={base}", f"--data={work / 'train.jsonl'}", *(f"--set={s}" for s in settings)]
    if model.train_tower:
        train(gofsdp, frozen, flags)
        flags.append("--train-vision")
    train(gofsdp, run, flags)
    result, _ = json.JSONDecoder().raw_decode((run / "result.json").read_text())
    threads, steps = json.loads((run / "run.json").read_text())["threads"], result["training_iteration"]

    peer = ImagePeer(base, threads, train_tower=model.train_tower)
    scored = {"export in transformers": ImagePeer(run / "model", threads), "trained in PyTorch": peer}
    if model.train_tower:
        scored["export with a frozen tower in transformers"] = ImagePeer(frozen / "model", threads)
    train_peer(peer, [peer.encode(row) for row in splits["train"]], result["config"]["train"], steps, seed)
    row: Record = {"seed": seed, "steps": steps}
    for name in "test", "swapped":
        rows = work / f"{name}.jsonl"
        command: list[Path | str] = [gofsdp, "eval", run / "model", rows, "--task", "--json", "--device=cpu"]
        score = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["score"]
        row[name] = {"gofsdp eval": score["correct"] / TEST_ROWS}
        for label, trained in scored.items():
            row[name][label] = trained.accuracy([trained.encode(x) for x in splits[name]])
    return row


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("table", type=Path, help="scikit-learn's digits.csv.gz")
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2], help="of the weights and the order")
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    parser.add_argument("--model", choices=MODELS, default="qwen3.5", help="the architecture")
    parser.add_argument("--work", type=Path, help="a new directory that keeps the data, the models and the runs")
    parser.add_argument("--out", type=Path, help="the JSON result, in place of results/digits-MODEL.json")
    args = parser.parse_args()
    args.out = args.out or ROOT / f"bench/finetune/results/digits-{args.model}.json"
    rows = []
    with tempfile.TemporaryDirectory() as directory:
        work = (args.work or Path(directory)).resolve()
        work.mkdir(parents=True, exist_ok=True)
        images = write_images(args.table, work)
        test = images[:TEST_ROWS]
        swapped = [(test[i - 1][0], digit) for i, (_, digit) in enumerate(test)]
        pairs = {
            "test": test,
            "swapped": swapped,
            "validation": images[TEST_ROWS:][:50],
            "train": images[TEST_ROWS + 50 :],
        }
        splits = {name: [chat(path, QUESTION, digit) for path, digit in split] for name, split in pairs.items()}
        for name, records in splits.items():
            banking77.write(work / f"{name}.jsonl", records)
        for seed in args.seeds:
            rows.append(measure(args.gofsdp, work, MODELS[args.model], splits, seed))
            print(rows[-1], flush=True)
    means = {name: {key: mean(row[name][key] for row in rows) for key in rows[0][name]} for name in ("test", "swapped")}
    result = {
        "gofsdp": call([args.gofsdp, "version"]).splitlines()[0],
        "versions": {name: metadata.version(name) for name in ("torch", "transformers")},
        "rows": {name: len(records) for name, records in splits.items()},
        "mean": means,
        "runs": rows,
    }
    args.out.write_text(json.dumps(result, indent=1) + "\n")
    print(f"{means}\nwrote {args.out}")


if __name__ == "__main__":
    main()
