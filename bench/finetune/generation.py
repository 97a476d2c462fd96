"""Compares the speed of generation in gofsdp and in llama.cpp. README.md describes the method."""

import argparse
import json
import os
import platform
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from banking77 import Record
from harness import ROOT, call, ratio
from tokenizers import Tokenizer

UNUSED_TOKEN = "<jupyter_script>"  # replaces the stop token, so that every reply reaches its length
GREEDY = ("--temperature=0",)
SAMPLING = "sampling"  # the row that compares gofsdp with itself


@dataclass(frozen=True)
class Shape:
    batch: int
    prompt: int  # tokens
    steps: int  # timed tokens of each sequence
    shared: bool = False  # all sequences have one prompt


SHAPES = {
    "batch-1": Shape(1, 128, 96),
    "batch-8": Shape(8, 128, 96),
    "batch-32": Shape(32, 128, 96),
    "shared-prompt": Shape(8, 1500, 64, shared=True),
    SAMPLING: Shape(16, 16, 64),
}


@dataclass(frozen=True)
class PeerSettings:
    weights: str = "f16"
    cache: str = "f16"
    flash_attention: bool = False
    unified_cache: bool = False


def output_of(command: list[object]) -> str:
    """Returns a command's standard output, or exits with its standard error if it fails."""
    result = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False)
    if result.returncode:
        sys.exit(result.stderr)
    return result.stdout


class Gofsdp:
    def __init__(self, args: argparse.Namespace, binary: Path, work: Path) -> None:
        self.args, self.binary, self.model, self.input = args, binary, work / "model", work / "prompts.jsonl"
        # Replies to random words repeat themselves, so drafts would flatter gofsdp. Older binaries have none.
        has_drafts = b"scaling.speculation" in binary.read_bytes()
        self.flags = ["--device=cpu", "--set=data.template.chat=false"]  # the peers get the bare prompts too
        self.flags += ["--set=scaling.speculation=off"] if has_drafts else []
        self.tokenizer = Tokenizer.from_file(str(args.model / "tokenizer.json"))
        vocabulary = self.tokenizer.get_vocab()
        # These words are one token, with or without the leading space that the vocabulary writes as Ġ.
        words = (word for word in vocabulary if re.fullmatch("[a-z]{4,}", word) and "Ġ" + word in vocabulary)
        self.words = sorted(word for word in words if len(self.tokenizer.encode(f"{word} {word}").ids) == 2)
        self.model.mkdir(parents=True)
        for name in ("model.safetensors", "tokenizer.json"):
            (self.model / name).symlink_to((args.model / name).resolve())
        stop = {"eos_token_id": vocabulary[UNUSED_TOKEN]}
        for name, change in (("config.json", stop), ("tokenizer_config.json", {"eos_token": UNUSED_TOKEN})):
            (self.model / name).write_text(json.dumps(json.loads((args.model / name).read_text()) | change))

    def run(self, shape: Shape, tokens: int, flags: tuple[str, ...]) -> float:
        """Returns the seconds of a whole run of generate --input."""
        seeds = [0 if shape.shared else row for row in range(shape.batch)]
        prompts = [" ".join(random.Random(seed).choices(self.words, k=shape.prompt)) for seed in seeds]
        self.input.write_text("".join(json.dumps({"prompt": prompt}) + "\n" for prompt in prompts))
        command = [self.binary, "generate", self.model, f"--input={self.input}", *self.flags, *flags]
        start = time.perf_counter()
        output = output_of([*command, f"--threads={self.args.threads}", f"--batch={shape.batch}", f"--tokens={tokens}"])
        seconds = time.perf_counter() - start
        lengths = [json.loads(line)["tokens"] for line in output.splitlines()]
        if lengths != [tokens] * shape.batch:
            sys.exit(f"gofsdp's replies have {lengths} tokens, want {shape.batch} of {tokens}")
        return seconds

    def decode(self, shape: Shape, precision: str, *samplers: tuple[str, ...]) -> list[float]:
        """Returns the seconds of the timed steps with each sampler's flags."""
        flags = [f"--precision={precision}", *(["--quantize=int8"] if self.args.int8 else [])]
        start = self.run(shape, 1, (*flags, *GREEDY))
        return [self.run(shape, 1 + shape.steps, (*flags, *sampler)) - start for sampler in samplers]

    def trial(self, shape: Shape) -> dict[str, float]:
        """Returns the median seconds of three short runs in each precision. One run would carry the noise of loading."""
        short = Shape(shape.batch, 2, min(shape.steps, max(24, 64 // shape.batch)))
        return {
            precision: statistics.median(self.decode(short, precision, GREEDY)[0] for _ in range(3))
            for precision in ("f32", "bf16")
        }


class LlamaCpp:
    def __init__(self, args: argparse.Namespace) -> None:
        self.args, self.program = args, args.llama_cpp / "build/decode"
        self.features = output_of([self.program, "--features"]).strip()
        needed = "AVX2" if platform.machine() == "x86_64" else "NEON"
        if not re.search(rf"\b{needed} = 1", self.features):
            sys.exit(f"llama.cpp was built without {needed}, so the comparison would be unfair: {self.features}")

    def decode(self, shape: Shape, s: PeerSettings) -> float:
        """Returns the seconds of the timed steps."""
        model = self.args.llama_cpp / f"smollm2-{s.weights}.gguf"
        sizes = [self.args.threads, shape.batch, shape.prompt, shape.steps]
        output = output_of([self.program, model, *sizes, s.cache, int(s.flash_attention), int(s.unified_cache)])
        return float(json.loads(output)["seconds"])

    def trial(self, shape: Shape) -> dict[PeerSettings, float]:
        """Changes one setting at a time, and keeps each change that is faster. Returns the seconds of all runs."""
        short = replace(shape, steps=min(shape.steps, max(8, 64 // shape.batch)))
        first = PeerSettings(weights="q8_0" if self.args.int8 else "f16", unified_cache=shape.shared)
        changes: list[Record] = [{"flash_attention": True}, {"cache": "f32"}]
        if not self.args.int8:
            changes.append({"weights": "f32"})
        if shape.shared:  # in the other rows, a unified cache would share prompts that stand for different ones
            changes.insert(1, {"unified_cache": False})
        seconds = {first: self.decode(short, first)}
        for change in changes:
            settings = replace(min(seconds, key=seconds.__getitem__), **change)
            seconds[settings] = self.decode(short, settings)
        return seconds


def measure(name: str, shape: Shape, rounds: int, gofsdp: Gofsdp, peer: LlamaCpp | Gofsdp) -> Record:
    our_trial = gofsdp.trial(shape)
    precision = min(our_trial, key=our_trial.__getitem__)
    result: Record = asdict(shape) | {"gofsdp": {"precision": precision, "trial_seconds": our_trial}}
    if name == SAMPLING:
        names = ("default sampling", "greedy")
        pairs = [gofsdp.decode(shape, precision, (), GREEDY) for _ in range(rounds)]
    elif isinstance(peer, Gofsdp):
        names, old_trial = ("gofsdp", "baseline"), peer.trial(shape)
        old_precision = min(old_trial, key=old_trial.__getitem__)
        result["baseline"] = {"precision": old_precision, "trial_seconds": old_trial}
        pairs = [gofsdp.decode(shape, precision, GREEDY) + peer.decode(shape, old_precision, GREEDY) for _ in range(rounds)]
    else:
        names, trial = ("gofsdp", "llama.cpp"), peer.trial(shape)
        settings = min(trial, key=trial.__getitem__)
        result["llama.cpp"] = asdict(settings) | {"trials": [asdict(s) | {"seconds": t} for s, t in trial.items()]}
        pairs = [[*gofsdp.decode(shape, precision, GREEDY), peer.decode(shape, settings)] for _ in range(rounds)]
    ours, theirs = [pair[0] for pair in pairs], [pair[1] for pair in pairs]
    if min(ours + theirs) <= 0:
        sys.exit(f"{name}: a whole run was faster than a run of one token; use an idle machine, or more --steps")
    seconds = dict(zip(names, (ours, theirs), strict=True))
    speeds = {side: rounds * shape.batch * shape.steps / sum(times) for side, times in seconds.items()}
    return result | ratio(theirs, ours, rounds) | {"tokens_per_second": speeds, "seconds": seconds}


def processor() -> str:
    info = Path("/proc/cpuinfo")
    match = re.search(r"model name\s*: (.*)", info.read_text()) if info.exists() else None
    return match[1] if match else platform.processor()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model", type=Path, help="the directory of SmolLM2-135M-Instruct")
    parser.add_argument("llama_cpp", type=Path, help="the directory with llama.cpp's build and the GGUF files")
    parser.add_argument("--rows", nargs="+", choices=SHAPES, default=list(SHAPES))
    parser.add_argument("--int8", action="store_true", help="compare --quantize int8 with Q8_0")
    parser.add_argument("--baseline", type=Path, help="compare with this gofsdp binary instead of llama.cpp")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--steps", type=int, help="timed tokens of each sequence, in place of the row's")
    parser.add_argument("--threads", type=int, default=os.cpu_count())
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp")
    parser.add_argument("--out", type=Path, help="the JSON result; by default in bench/finetune/results")
    args = parser.parse_args()
    name = "generation" + "-int8" * args.int8 + "-baseline" * bool(args.baseline) + ".json"
    args.out = args.out or ROOT / "bench/finetune/results" / name
    return args


def main() -> None:
    args = parse_arguments()
    rows = {}
    header: Record = {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "gofsdp": call([args.gofsdp, "version"]).splitlines()[0],
        "hardware": {"cpu": processor(), "threads": args.threads},
    }
    args.out.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as work:
        gofsdp = Gofsdp(args, args.gofsdp, Path(work))
        peer = Gofsdp(args, args.baseline, Path(work) / "baseline") if args.baseline else LlamaCpp(args)
        if isinstance(peer, LlamaCpp):
            header["llama.cpp"] = {"source": args.llama_cpp.name, "features": peer.features}
        else:
            header["baseline"] = call([args.baseline, "version"]).splitlines()[0]
        for name in args.rows:
            shape = replace(SHAPES[name], steps=args.steps or SHAPES[name].steps)
            row = rows[name] = measure(name, shape, args.rounds, gofsdp, peer)
            speeds = ", ".join(f"{side} {speed:.0f}" for side, speed in row["tokens_per_second"].items())
            low, high = row["range"]
            print(f"{name}: {row['ratio']:.2f} ({low:.2f} to {high:.2f}); tokens/s: {speeds}", flush=True)
            args.out.write_text(json.dumps(header | {"rows": rows}, indent=1) + "\n")
    print(f"wrote {args.out}")


if __name__ == "__main__":
    main()
