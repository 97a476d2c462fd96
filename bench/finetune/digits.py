"""Trains a small random model on handwritten digits, in gofsdp and in PyTorch. README.md describes the method."""

import argparse
import csv
import gzip
import json
import random
import subprocess
import tempfile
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
# The arguments of write_model: the family, the decoder, the tower and an image's tokens.
MODELS: dict[str, tuple[Family, Record, Record, int]] = {
    "qwen3.5": (QWEN35, QWEN35_TEXT, QWEN35_VISION, 4),
    "qwen2.5-vl": (QWEN25_VL, QWEN25_TEXT, QWEN25_VISION, 4),
}
QUESTION = "Which digit?"
TEST_ROWS = 500
# init's rate and epochs are for pretrained weights.
# Before the loss converges, the order of the rows moves the accuracy by ten points.
SETTINGS = ["train.lr=0.001", "train.epochs=15", "train.schedule=linear", "train.export_best=false", "train.patience=0"]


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


def measure(gofsdp: Path, work: Path, model: str, splits: dict[str, list[Record]], seed: int) -> Record:
    """Returns the accuracies of one random model's training in both programs."""
    base, config, run = work / f"base-{seed}", work / f"run-{seed}.yaml", work / f"run-{seed}"
    write_model(base, *MODELS[model], seed=seed)
    settings = [
        *SETTINGS,
        f"data.seed={seed}",
        f"data.validation={work / 'validation.jsonl'}",
        f"data.cache_dir={work / 'cache'}",
    ]
    call(
        [gofsdp, "init", config, f"--model={base}", f"--data={work / 'train.jsonl'}", *(f"--set={s}" for s in settings)]
    )
    call(
        [
            gofsdp,
            "train",
            config,
            "--set=scaling.device=cpu",
            f"--set=run.storage_path={work}",
            f"--set=run.name={run.name}",
        ]
    )
    result, _ = json.JSONDecoder().raw_decode((run / "result.json").read_text())
    threads, steps = json.loads((run / "run.json").read_text())["threads"], result["training_iteration"]

    export, peer = ImagePeer(run / "model", threads), ImagePeer(base, threads)
    train_peer(peer, [peer.encode(row) for row in splits["train"]], result["config"]["train"], steps, seed)
    row: Record = {"seed": seed, "steps": steps}
    for name in "test", "swapped":
        command: list[Path | str] = [
            gofsdp,
            "eval",
            run / "model",
            work / f"{name}.jsonl",
            "--task",
            "--json",
            "--device=cpu",
        ]
        score = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["score"]
        row[name] = {
            "gofsdp eval": score["correct"] / TEST_ROWS,
            "export in transformers": export.accuracy([export.encode(x) for x in splits[name]]),
            "trained in PyTorch": peer.accuracy([peer.encode(x) for x in splits[name]]),
        }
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
            rows.append(measure(args.gofsdp, work, args.model, splits, seed))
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
