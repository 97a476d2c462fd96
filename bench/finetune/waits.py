"""Measures the work around training in CPU-seconds, with one thread on each side, and prints the results as JSON.

patches   from an image file to its patches, against Pillow and torchvision
photos    init, plan and a node's preparation of 12-megapixel photos, against --baseline
merge     merging an adapter on Qwen3-0.6B's shape into a bf16 export, against PEFT
traces    preparing an agent's traces with Qwen3's template, against apply_chat_template
"""

import argparse
import functools
import importlib.resources
import json
import os
import random
import resource
import shutil
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import banking77
import torch
import transformers
from banking77 import Record
from harness import ROOT, call
from images import VISION
from multimodal import QWEN35, chat, write_model
from peft import LoraConfig, PeftModel, get_peft_model
from PIL import Image, ImageDraw, ImageOps
from preparation import write_model as write_narrow_model
from qwen35 import SHAPE

TOKENIZER = ROOT / ".cache/smollm2"
PHOTO = 4032, 3024
IMAGE_TOKENS, TOKEN_SIDE = 1024, 32


def command_seconds(*command: Path | str) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    call(list(command))
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def own_seconds(work: Callable[[], object]) -> float:
    began = time.process_time()
    work()
    return time.process_time() - began


def compare(args: argparse.Namespace, ours: Callable[[], float], theirs: Callable[[], float]) -> Record:
    """Returns each side's best of alternating rounds, and their ratio."""
    rounds = [(ours(), theirs()) for _ in range(args.rounds)]
    gofsdp, peer = (min(side) for side in zip(*rounds, strict=True))
    return {"gofsdp": round(gofsdp, 3), "peer": round(peer, 3), "ratio": round(peer / gofsdp, 2)}


def with_empty_cache(work: Path, *command: Path | str) -> float:
    shutil.rmtree(work / "gofsdp", ignore_errors=True)
    return command_seconds(*command)


def copy_tokenizer(path: Path) -> None:
    for name in ("tokenizer.json", "tokenizer_config.json"):
        shutil.copy(TOKENIZER / name, path)


def photo() -> Image.Image:
    """Returns noise at three scales with some grain, which takes 2.7 MB as a JPEG, as a phone's photo does."""
    width, height = PHOTO
    total = 128 + 3 * torch.randn(1, 1, height, width)
    for scale, amplitude in ((300, 0.7), (30, 0.2), (5, 0.1)):
        noise = 256 * torch.rand(1, 3, height // scale, width // scale) - 128
        total = total + amplitude * torch.nn.functional.interpolate(noise, (height, width), mode="bicubic")
    return Image.fromarray(total[0].clamp(0, 255).byte().permute(1, 2, 0).numpy())


def page() -> Image.Image:
    image, rng = Image.new("RGB", (1654, 2339), "white"), random.Random(0)
    for y in range(100, 2250, 34):
        ImageDraw.Draw(image).text((100, y), "".join(rng.choices("etaoinshrdlu   ", k=115)), fill="black", font_size=26)
    return image


def patches(args: argparse.Namespace, work: Path) -> Record:
    folder, image, turned = work / "patches", photo(), Image.Exif()
    folder.mkdir()
    turned[0x112] = 6
    image.save(folder / "photo.jpg", quality=90)
    image.save(folder / "rotated.jpg", quality=90, exif=turned)
    image.resize((2016, 1512)).save(folder / "progressive.jpg", quality=90, progressive=True)
    image.resize((1600, 1200)).save(folder / "photo.png")
    page().save(folder / "page.png")
    size = {"shortest_edge": 65536, "longest_edge": IMAGE_TOKENS * TOKEN_SIDE**2}
    processor = transformers.Qwen2VLImageProcessor(size=size, patch_size=TOKEN_SIDE // 2)
    call(["go", "test", "-C", ROOT, "-c", "-o", work / "pixels.test", "./internal/data/pixels"])

    def ours(name: str) -> float:
        flags = ["-test.run=^$", f"-test.bench=Files/patches/{name}", f"-photos={folder}"]
        few, many = (command_seconds(work / "pixels.test", *flags, f"-test.benchtime={n}x") for n in (1, 6))
        return (many - few) / 5

    def theirs(name: str) -> float:
        return own_seconds(lambda: [processor(ImageOps.exif_transpose(Image.open(folder / name))) for _ in range(5)]) / 5

    return {name: compare(args, functools.partial(ours, name), functools.partial(theirs, name)) for name in sorted(os.listdir(folder))}


def photos(args: argparse.Namespace, work: Path) -> Record:
    model, config, first = work / "vision", work / "photos.yaml", work / "photo.jpg"
    write_model(model, QWEN35, SHAPE, VISION, min_tokens=64)
    photo().save(first, quality=90)
    rows = []
    for number in range(args.photos):
        (path := work / f"{number}.jpg").write_bytes(first.read_bytes() + str(number).encode())  # decoders ignore the end
        rows.append(chat(path, "Which kind is it?", f"kind {number % 5}"))
    data = banking77.write(work / "photos.jsonl", rows)

    def measure(binary: Path) -> tuple[float, float]:
        init = with_empty_cache(work, binary, "init", config, "--force", "--lora", f"--model={model}", f"--data={data}")
        return init + command_seconds(binary, "plan", config), with_empty_cache(work, binary, "data", "inspect", config)

    ours, theirs = measure(args.gofsdp), measure(args.baseline) if args.baseline else (0, 0)
    times = zip(("init_and_plan", "preparation"), ours, theirs, strict=True)
    results = {name: {"gofsdp": round(a, 2), "baseline": round(b, 2), "ratio": round(b / a, 1)} for name, a, b in times}
    return {"photos": args.photos} | results


def merge(args: argparse.Namespace, work: Path) -> Record:
    base, out, results = work / "dense", work / "merged", {}
    shape = {"hidden_size": 1024, "intermediate_size": 3072, "num_hidden_layers": 28, "num_attention_heads": 16, "num_key_value_heads": 8}
    config = transformers.AutoConfig.for_model("qwen3", vocab_size=151936, head_dim=128, tie_word_embeddings=True, **shape)
    transformers.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16).save_pretrained(base)
    copy_tokenizer(base)

    def ours() -> float:
        shutil.rmtree(out, ignore_errors=True)
        return command_seconds(args.gofsdp, "checkpoint", "export", work / "adapter", out, "--precision=bf16")

    def load() -> transformers.PreTrainedModel:
        model: transformers.PreTrainedModel = transformers.AutoModelForCausalLM.from_pretrained(base, dtype=torch.bfloat16)
        return model

    def theirs() -> float:
        shutil.rmtree(out, ignore_errors=True)
        return own_seconds(lambda: PeftModel.from_pretrained(load(), work / "adapter").merge_and_unload().save_pretrained(out))

    for rank in (16, 64):
        get_peft_model(load(), LoraConfig(r=rank, target_modules="all-linear", init_lora_weights=False)).save_pretrained(work / "adapter")
        results[f"rank_{rank}"] = compare(args, ours, theirs)
    return results


def trace(rng: random.Random, calls: int) -> Record:
    def text(words: int) -> str:
        return " ".join(rng.choices("the file has a test that fails when input is empty so read its source".split(), k=words))

    messages: list[Record] = [{"role": "system", "content": text(60)}, {"role": "user", "content": text(40)}]
    for _ in range(calls):
        function = {"name": "run", "arguments": {"command": text(8)}}
        messages.append({"role": "assistant", "content": text(15), "tool_calls": [{"type": "function", "function": function}]})
        messages.append({"role": "tool", "content": text(80)})
    parameters = {"type": "object", "properties": {"command": {"type": "string"}}}
    tools = [{"type": "function", "function": {"name": "run", "description": "Runs a command.", "parameters": parameters}}]
    return {"messages": [*messages, {"role": "assistant", "content": text(30)}], "tools": tools}


def traces(args: argparse.Namespace, work: Path) -> Record:
    model, config, rng = work / "narrow", work / "traces.yaml", random.Random(0)
    write_narrow_model(model, TOKENIZER)
    (model / "config.json").write_text(json.dumps(json.loads((model / "config.json").read_text()) | {"max_position_embeddings": 65536}))
    (model / "chat_template.jinja").write_text((importlib.resources.files("trl") / "chat_templates/qwen3.jinja").read_text())
    tokenizer = transformers.AutoTokenizer.from_pretrained(model)

    def prepare(rows: list[Record]) -> float:
        data = banking77.write(work / "traces.jsonl", rows)
        config.write_text(json.dumps({"model": str(model), "data": {"path": [str(data)], "sequence_length": 65536, "holdout": 0}}))
        return with_empty_cache(work, args.gofsdp, "data", "inspect", config)

    def measure(calls: int) -> Record:
        rows = [trace(rng, calls) for _ in range(8000 // calls + 1)]
        return compare(
            args,
            lambda: prepare(rows) - prepare(rows[:1]),  # one row gives the time of the start
            lambda: own_seconds(lambda: [tokenizer.apply_chat_template(row["messages"], tools=row["tools"]) for row in rows[1:]]),
        )

    return {f"calls_{calls}": measure(calls) for calls in (10, 50, 200)}


ROWS = {"patches": patches, "photos": photos, "merge": merge, "traces": traces}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp")
    parser.add_argument("--baseline", type=Path, help="another gofsdp binary, for the row photos")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--photos", type=int, default=400)
    parser.add_argument("--out", type=Path, default=ROOT / "bench/finetune/results/waits.json")
    args = parser.parse_args()
    torch.set_num_threads(1)
    for name in args.rows:
        torch.manual_seed(0)
        with tempfile.TemporaryDirectory() as work:
            os.environ |= {"GOCACHE": call(["go", "env", "GOCACHE"]).strip(), "XDG_CACHE_HOME": work, "GOMAXPROCS": "1"}
            result = ROWS[name](args, Path(work)) | {"cpus": os.cpu_count(), "load": round(os.getloadavg()[0], 1)}
        print(name, json.dumps(result), flush=True)
        results = json.loads(args.out.read_text()) if args.out.exists() else {}
        args.out.write_text(json.dumps(results | {name: result}, indent=1) + "\n")


if __name__ == "__main__":
    main()
