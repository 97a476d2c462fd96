"""Records the frames that qwen-vl-utils chooses, for internal/data/videofile. Usage: frames.py OUTPUT.jsonl"""

import json
import logging
import random
import sys
from typing import Any

import torch
from qwen_vl_utils.vision_process import calculate_video_frame_range, smart_nframes


def choose(part: dict[str, Any], frames: int, rate: float) -> dict[str, Any] | None:
    """The steps of _read_video_decord."""
    try:
        first, last, total = calculate_video_frame_range(part, frames, rate)
        n = smart_nframes(part, total, rate)
    except ValueError:
        return None
    return {"Indices": torch.linspace(first, last, n).round().long().tolist(), "Rate": n / total * rate}


def main() -> None:
    logging.disable(logging.WARNING)
    draw = random.Random(1)
    names = {"fps": "FPS", "max_frames": "MaxFrames", "nframes": "Count", "video_start": "Start", "video_end": "End"}
    with open(sys.argv[1], "w") as output:
        for _ in range(150):
            frames = draw.randint(2, draw.choice([9, 300, 3000, 900_000]))
            rate = draw.choice([1, 12.5, 25, 30000 / 1001, 60])
            part: dict[str, Any] = {"fps": draw.choice([0.25, 1, 2, 8]), "max_frames": draw.choice([2, 7, 20, 32, 64])}
            if draw.random() < 0.2:
                part = {"nframes": draw.randint(1, 19)}
            for key, low, high in (("video_start", -0.1, 0.6), ("video_end", 0.4, 1.2)):
                if draw.random() < 0.3:
                    part[key] = round(draw.uniform(low, high) * frames / rate, 1)
            case = {"Frames": frames, "Rate": rate, "Sampling": {names[key]: value for key, value in part.items()}}
            print(json.dumps({**case, "Want": choose(part, frames, rate)}, separators=(",", ":")), file=output)


if __name__ == "__main__":
    main()
