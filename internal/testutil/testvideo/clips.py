"""Encodes or decodes each item of the JSON list on standard input; see testvideo.go."""

import base64
import json
import sys
from fractions import Fraction
from typing import Any

import av


def rgb_frame(data: bytes, width: int, height: int) -> Any:
    frame = av.VideoFrame(width, height, "rgb24")
    row, plane = 3 * width, frame.planes[0]
    plane.update(b"".join(data[y * row : (y + 1) * row].ljust(plane.line_size, b"\0") for y in range(height)))
    return frame


def encode(file: dict[str, Any]) -> None:
    rate = Fraction(file["Rate"]).limit_denominator(1001)
    with av.open(file["Path"], "w", container_options=file["Muxer"] or {}) as container:
        sound = container.add_stream("aac", rate=8000, layout="mono") if file["Sound"] else None
        stream = container.add_stream(file["Codec"] or "libx264", rate=rate, options=file["Options"] or {})
        stream.width, stream.height, stream.pix_fmt = file["Width"], file["Height"], file["PixelFormat"] or "yuv420p"
        codec, colors = stream.codec_context, {}
        codec.thread_count = 1
        if file["BT709"]:
            codec.colorspace, colors["dst_colorspace"] = 1, "ITU709"
        if file["FullRange"]:
            codec.color_range, colors["dst_color_range"] = 2, "JPEG"
        if file["Transfer"]:
            codec.color_trc = file["Transfer"]
        if file["Rotation"] or file["Mirrored"]:
            stream.set_display_rotation(file["Rotation"], hflip=file["Mirrored"])
        if file["PixelAspect"]:
            codec.sample_aspect_ratio = Fraction(file["PixelAspect"])
        packets = []
        for index, data in enumerate(file["Frames"]):
            frame = rgb_frame(base64.b64decode(data), stream.width, stream.height)
            frame = frame.reformat(format=stream.pix_fmt, threads=1, **colors)
            frame.pts, frame.time_base = file["Times"][index] if file["Times"] else index, 1 / rate
            packets += stream.encode(frame)
        packets += stream.encode(None)
        container.mux(packets[next(i for i, p in enumerate(packets) if p.is_keyframe and i >= file["DroppedPackets"]) :])
        if sound:
            silence = av.AudioFrame("fltp", "mono", 8000)
            silence.planes[0].update(bytes(silence.planes[0].buffer_size))
            silence.sample_rate, silence.pts = 8000, 0
            container.mux(sound.encode(silence) + sound.encode(None))


def decode(path: str) -> list[str]:
    frames = []
    with av.open(path) as container:
        for frame in container.decode(video=0):
            plane = frame.reformat(format="rgb24", threads=1).planes[0]
            data = bytes(plane)
            rows = (data[y * plane.line_size :][: 3 * frame.width] for y in range(frame.height))
            frames.append(base64.b64encode(b"".join(rows)).decode())
    return frames


operations: dict[str, Any] = {"encode": encode, "decode": decode}
json.dump([operations[sys.argv[1]](item) for item in json.load(sys.stdin)], sys.stdout)
