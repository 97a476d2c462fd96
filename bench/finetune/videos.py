"""Measures training on MP4 files in CPU-seconds, with one thread on each side, and prints the results as JSON.

step      a LoRA step with decoding, against transformers and PEFT
decode    what a 720p clip costs the host, with a model that costs almost nothing
prepare   the preparation of some clips, and of ten times as many
"""

import argparse
import contextlib
import csv
import ctypes
import json
import os
import resource
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import banking77
import torch
from banking77 import Record
from harness import LORA, LORA_ALPHA, LORA_RANK, ROOT, Job, call, tuned_environment
from images import VISION
from multimodal import QWEN35, TEMPLATE, Family, ImageBatch, ImageExample, ImagePeer, collate, write_model
from peer import MicroBatch
from qwen35 import SHAPE, exclude_delta_rule_from_compile
from transformers.video_utils import VideoMetadata

RATE, FPS, FRAME_TOKENS = 30, 2, 128
STEP_SECONDS = 4  # the length of the clip of the row step
QUESTION, ANSWER = "Describe what happens in the clip.", "The camera pans slowly to the right, over a blurred pattern."
SMALL_TEXT = SHAPE | {"hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 1, "num_attention_heads": 1}
SMALL_TEXT |= {"num_key_value_heads": 1, "layer_types": ["full_attention"]}
SMALL_VISION = {"depth": 1, "hidden_size": 32, "intermediate_size": 32, "num_heads": 1}
PR_SET_CHILD_SUBREAPER = 36


def write_clip(path: Path, height: int, seconds: int, source: Path | None) -> None:
    """Writes H.264 with B-frames and a key frame every 250. It loops the source, or else pans over noise."""
    width = height * 16 // 9
    if source:
        with av.open(str(source)) as container:
            frames = [frame for frame, _ in zip(container.decode(video=0), range(300), strict=False)]
    else:
        noise = torch.rand(1, 3, 90, 480, generator=torch.Generator().manual_seed(0))
        scene = (255 * torch.nn.functional.interpolate(noise, scale_factor=4, mode="bilinear")[0]).byte()
        crops = (scene[:, :, 4 * i : 4 * i + 640].permute(1, 2, 0).contiguous() for i in range(300))
        frames = [av.VideoFrame.from_ndarray(crop.numpy(), format="rgb24") for crop in crops]
    with av.open(str(path), "w") as container:
        options = {"preset": "superfast", "b": str(3 * width * height)}  # 2.8 Mbit/s at 720p
        stream = container.add_stream("libx264", rate=RATE, options=options)
        stream.width, stream.height = width, height
        for index in range(seconds * RATE):
            frame = frames[index % len(frames)].reformat(width, height, "yuv420p")
            frame.pts, frame.time_base, frame.pict_type = index, Fraction(1, RATE), 0
            container.mux(stream.encode(frame))
        container.mux(stream.encode(None))


def write_rows(clip: Path, count: int) -> Path:
    """Writes a row for each of some copies of a clip. A box that players skip makes the copies differ."""
    records = []
    for number in range(count):
        copy = clip.with_stem(f"{clip.stem}-{number}")
        copy.write_bytes(clip.read_bytes() + b"\0\0\0\x0cfree" + number.to_bytes(4))
        content = [{"type": "video", "video": copy.name}, {"type": "text", "text": QUESTION}]
        records.append({"messages": [{"role": "user", "content": content}, {"role": "assistant", "content": ANSWER}]})
    path: Path = banking77.write(clip.with_name(f"{clip.stem}-{count}.jsonl"), records)
    return path


def write_video_model(path: Path, family: Family, text: Record, vision: Record, words: str = "") -> Path:
    if not path.exists():
        write_model(path, family, text, vision, min_tokens=4, words=words)
        video = "'<|vision_start|><|video_pad|><|vision_end|>' if part.type == 'video' else part.text"
        (path / "chat_template.jinja").write_text(TEMPLATE.replace("part.text", video))
    return path


def gofsdp_seconds(args: argparse.Namespace, command: list[str], job: Job) -> float:
    """Returns the CPU time of a command and its decoders, with an empty cache."""
    for name in ("cache", "run"):
        shutil.rmtree(args.work / name, ignore_errors=True)
    job = job | {"data.holdout": 0, "data.cache_dir": args.work / "cache", "train.batch": 1, "train.warmup": 0}
    job |= {"scaling.device": "cpu", "scaling.num_workers": 1, "scaling.threads": 1, "train.baseline": "none"}
    job |= {"run.checkpoint.every": "off", "run.storage_path": args.work, "run.name": "run"}
    (args.work / "run.yaml").write_text(f"model: {job.pop('model')}\n")
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    call([args.gofsdp, *command, args.work / "run.yaml", *(f"--set={key}={value}" for key, value in job.items())])
    with contextlib.suppress(ChildProcessError):
        while True:
            os.wait()  # for the decoders that it left to this process
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def step_seconds(args: argparse.Namespace, clip: Path, job: Job, steps: int) -> float:
    """Returns the CPU time of a step on one clip: what some more clips and steps add to a run of one."""
    short, long = (
        gofsdp_seconds(args, ["train"], job | {"data.path": write_rows(clip, n), "train.steps": n})
        for n in (1, 1 + steps)
    )
    return (long - short) / steps


def read_clip(processor: Any, clip: Path, question: str, **options: Any) -> Any:
    """Returns a model's inputs for a short clip, of which it converts only the frames that qwen-vl-utils chooses."""
    with av.open(str(clip)) as container:
        stream = container.streams.video[0]
        total, rate = stream.frames, float(stream.average_rate or RATE)
        stream.codec_context.thread_count = 1
        indices = torch.linspace(0, total - 1, int(total / rate * FPS) // 2 * 2).round().long().tolist()
        decoded = enumerate(container.decode(video=0))
        frames = [torch.from_numpy(frame.to_ndarray(format="rgb24")) for i, frame in decoded if i in indices]
    content = [{"type": "video"}, {"type": "text", "text": question}]
    prompt = processor.apply_chat_template([{"role": "user", "content": content}], add_generation_prompt=True)
    if type(processor).__name__ == QWEN35.processor:  # which does this itself from transformers 5.25 on
        prompt = prompt.replace("<|vision_start|><|video_pad|><|vision_end|>", "<|video_pad|>")
    return processor(
        text=[prompt],
        videos=[torch.stack(frames).permute(0, 3, 1, 2)],
        video_metadata=[VideoMetadata(total_num_frames=total, fps=rate, frames_indices=indices)],
        do_sample_frames=False,
        return_tensors="pt",
        **options,
    )


class VideoPeer(ImagePeer):
    def read(self, clip: Path) -> ImageExample:
        size = {"shortest_edge": 1, "longest_edge": STEP_SECONDS * FPS * FRAME_TOKENS * QWEN35.token_side**2}
        inputs = read_clip(self.processor, clip, QUESTION, size=size)
        reply = [*self.tokenizer.encode(ANSWER, add_special_tokens=False), self.tokenizer.eos_token_id]
        return ImageExample(inputs["input_ids"][0].tolist(), reply, inputs["pixel_values_videos"], inputs["video_grid_thw"])

    def inputs(self, batch: MicroBatch) -> dict[str, torch.Tensor]:
        assert isinstance(batch, ImageBatch)
        kinds = 2 * (batch.ids == self.model.config.video_token_id).int()
        return {
            "input_ids": batch.ids,
            "mm_token_type_ids": kinds,
            "pixel_values_videos": batch.pixels,
            "video_grid_thw": batch.grids,
        }


def own_seconds(work: Callable[[], Any], repeats: int) -> float:
    start = time.process_time()
    for _ in range(repeats):
        work()
    return (time.process_time() - start) / repeats


def step(args: argparse.Namespace) -> Record:
    clip, model = args.work / "360p.mp4", write_video_model(args.work / "model", QWEN35, SHAPE, VISION)
    write_clip(clip, 360, STEP_SECONDS, args.source)
    exclude_delta_rule_from_compile()
    peer = VideoPeer(model, 1, (LORA_RANK, LORA_ALPHA))
    example = peer.read(clip)
    batch = collate([example])
    with torch.no_grad():
        loss = peer.loss(batch).item() / len(example.answer)
    job = LORA | {"model": model, "data.sequence_length": len(example) + 1}
    ours = step_seconds(args, clip, job, args.steps)
    result, _ = json.JSONDecoder().raw_decode((args.work / "run/result.json").read_text())
    first = next(row for row in csv.DictReader((args.work / "run/progress.csv").open()) if row["loss"])
    if abs(float(first["loss"]) - loss) > 1e-4 * loss:
        sys.exit(f"the first loss is {first['loss']} in gofsdp, and {loss} in transformers")
    peer.configure(result["config"]["train"])
    peer.step([batch])  # warmup: grows the heap
    theirs = {"eager": own_seconds(lambda: peer.step([batch]), args.steps)}
    if not args.eager:
        print(f"gofsdp takes {ours:.2f} s, and eager PyTorch {theirs['eager']:.2f} s; compiling", file=sys.stderr)
        peer.compile()
        peer.warm_step([batch])
        theirs["compiled"] = own_seconds(lambda: peer.step([batch]), args.steps)
    decoding, fastest = own_seconds(lambda: peer.read(clip), args.steps), min(theirs.values())
    return {
        "tokens": len(example),
        "first_loss": {"gofsdp": float(first["loss"]), "pytorch": loss},
        "gofsdp": ours,
        "pytorch": theirs | {"decoding": decoding},
        "ratio": (fastest + decoding) / ours,
        "ratio_if_their_decoding_were_free": fastest / ours,
    }


def small_job(args: argparse.Namespace) -> Job:
    model = write_video_model(args.work / "small", QWEN35, SMALL_TEXT, SMALL_VISION, words=QUESTION + ANSWER)
    return LORA | {"model": model, "data.sequence_length": 2304}


def decode(args: argparse.Namespace) -> Record:
    clip = args.work / "720p.mp4"
    write_clip(clip, 720, 32, args.source)
    return {"megabytes": clip.stat().st_size / 1e6, "per_clip": step_seconds(args, clip, small_job(args), args.steps)}


def prepare(args: argparse.Namespace) -> Record:
    clip, job = args.work / "short.mp4", small_job(args)
    write_clip(clip, 360, 4, args.source)
    few, many = (gofsdp_seconds(args, ["data", "inspect"], job | {"data.path": write_rows(clip, n)}) for n in (50, 500))
    return {"50": few, "500": many, "ratio": many / few}


def main() -> None:
    rows = {"step": step, "decode": decode, "prepare": prepare}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", nargs="+", choices=rows, default=list(rows))
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp")
    parser.add_argument("--source", type=Path, help="a video to scale and loop, in place of noise")
    parser.add_argument("--steps", type=int, default=4, help="timed steps on each side")
    parser.add_argument("--eager", action="store_true", help="do not try torch.compile")
    args = parser.parse_args()
    if "GOFSDP_TUNED" not in os.environ:  # the allocator reads its settings when a process starts
        os.execve(sys.executable, [sys.executable, *sys.argv], tuned_environment() | {"GOFSDP_TUNED": "1"})
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    torch.set_num_threads(1)
    with tempfile.TemporaryDirectory() as directory:
        args.work = Path(directory)
        for name in args.rows:
            print(json.dumps({name: rows[name](args)}), flush=True)


if __name__ == "__main__":
    main()
