"""The child process of package videofile: scans and decodes video files with PyAV.

It reads requests as JSON lines, and answers with the lines of child.go's `reply`. A frame's RGB bytes follow its line.
"""

from __future__ import annotations

import base64
import bisect
import contextlib
import errno
import itertools
import json
import os
import queue
import resource
import signal
import struct
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any, NamedTuple, TypedDict

OLDEST_PYAV, NEWEST_TESTED_PYAV = 18, 19
MAX_DRIFT = 0.5  # seconds; scan.go has it too
MAX_RESAMPLED_RATE = 120
HDR_TRANSFERS = (16, 18)  # PQ and HLG, in ITU-T H.273

# The signs of a display matrix's (a, b, c, d), and the EXIF orientation that has the same effect.
ORIENTATIONS = {
    (1, 0, 0, 1): 1,
    (-1, 0, 0, 1): 2,
    (-1, 0, 0, -1): 3,
    (1, 0, 0, -1): 4,
    (0, 1, 1, 0): 5,
    (0, 1, -1, 0): 6,
    (0, -1, -1, 0): 7,
    (0, -1, 1, 0): 8,
}

replies = os.fdopen(os.dup(1), "wb")
os.dup2(2, 1)  # what a library prints is no reply


class Timeline(TypedDict):
    Origin: float
    Step: float


class Request(TypedDict):
    op: str
    path: str  # in base64
    indices: list[int]
    first_time: int | None
    timeline: Timeline | None
    max_frames: int
    max_frame_pixels: int
    max_pixels: float
    max_bytes: int
    max_seconds: float


class Packet(NamedTuple):
    time: int  # of presentation; of decoding if the file has no other
    is_key: bool
    is_shown: bool
    is_blank: bool  # only zeros, as in the unwritten part of a download


class Unusable(Exception):
    """A file that this program refuses."""


def pyav_major() -> int:
    return int(av.__version__.split(".")[0])


def send(reply: dict[str, Any]) -> None:
    replies.write(json.dumps(reply).encode() + b"\n")
    replies.flush()


def refuse_other_file(url: str, flags: int, options: dict[str, str]) -> None:
    raise Unusable("it refers to another file")


@contextlib.contextmanager
def open_stream(request: Request) -> Iterator[Any]:
    """Yields the file's video stream. FFmpeg gets only an open file, and may use no protocol."""
    max_pixels = str(2 * request["max_frame_pixels"])  # FFmpeg counts the padding of rows
    with (
        os.fdopen(os.open(base64.b64decode(request["path"]), os.O_RDONLY | os.O_NONBLOCK), "rb") as file,
        av.open(
            file,
            "r",
            container_options={"format_whitelist": "mov,matroska,avi,flv,gif", "protocol_whitelist": "none"},
            options={"max_pixels": max_pixels, "threads": "1"},
            io_open=refuse_other_file,
            **({"metadata_errors": "ignore"} if pyav_major() < 19 else {}),
        ) as container,
    ):
        streams = [s for s in container.streams.video if not s.disposition & av.stream.Disposition.attached_pic]
        if not streams:
            raise Unusable("it has no video stream")
        best = container.streams.best("video")
        stream = best if best in streams else streams[0]
        if stream.codec_context is None:
            raise Unusable("PyAV has no decoder for its codec")
        stream.codec_context.thread_count = 1
        # Without err_detect=explode, which fails intact clips that were cut from a stream with open GOPs.
        stream.codec_context.options = {"max_pixels": max_pixels}
        yield stream


def demux(stream: Any) -> Iterator[Any]:
    return (packet for packet in stream.container.demux(stream) if packet.size > 0)


def is_blank(packet: Any) -> bool:
    data = memoryview(packet)
    return len(data) >= 8 and not any(data[:8]) and not bytes(data).strip(b"\0")


def is_shown(packet: Any, codec: str) -> bool:
    """VP8 has packets that only update a reference frame; they lack the bit show_frame (RFC 6386, 9.1)."""
    return not packet.is_discard and (codec != "vp8" or bool(memoryview(packet)[0] & 0x10))


def list_packets(stream: Any, limit: int) -> tuple[list[Packet], bool]:
    """Returns at most limit + 1 packets in the order of decoding, and whether their times identify their frames."""
    packets = []
    is_timed = stream.container.format.name != "avi"  # which stores no times of presentation
    for packet in demux(stream):
        is_timed = is_timed and packet.pts is not None
        when = packet.dts if packet.pts is None or stream.container.format.name == "avi" else packet.pts
        packets.append(Packet(when or 0, packet.is_keyframe, is_shown(packet, stream.codec_context.name), is_blank(packet)))
        if len(packets) > limit:
            break
    times = [p.time for p in packets if p.is_shown]
    return packets, is_timed and len(set(times)) == len(times)


def decode_all(stream: Any, errors: list[str]) -> Iterator[Any]:
    """Yields the frames in order, and None for each packet that fails."""
    for packet in stream.container.demux(stream):
        try:
            yield from stream.codec_context.decode(packet)
        except av.FFmpegError as error:
            errors.append(describe(error))
            yield None


def describe(error: Exception) -> str:
    if isinstance(error, MemoryError):
        return "it needs more memory than the decoder's limit"
    return str(error.strerror if isinstance(error, av.FFmpegError) else error)[:200]


def orientation(frame: Any) -> int:
    matrix = frame.side_data.get("DISPLAYMATRIX")
    if matrix is None:
        return 1
    a, b, _, c, d = struct.unpack_from("5i", bytes(matrix))
    noise = max(abs(a), abs(b), abs(c), abs(d)) / 100
    a, b, c, d = ((v > noise) - (v < -noise) for v in (a, b, c, d))
    if (a, b, c, d) not in ORIENTATIONS and noise > 0:
        raise Unusable("its rotation is no multiple of 90 degrees")
    return ORIENTATIONS.get((a, b, c, d), 1)


def scan(request: Request, reply: dict[str, Any]) -> None:
    """Fills in the reply, as far as the file is within the limits. scan.go explains those that it exceeds."""
    with open_stream(request) as stream:
        reply.update(Width=stream.codec_context.width, Height=stream.codec_context.height)
        pixels = reply["Width"] * reply["Height"]
        if pixels > request["max_frame_pixels"]:
            return
        packets, is_timed = list_packets(stream, request["max_frames"])
        reply.update(Packets=len(packets), HeaderFrames=stream.frames if stream.container.format.name != "avi" else 0)
        rate, tick = float(stream.average_rate or 0), float(stream.time_base)
        origin, duration = ((t or 0) / av.time_base for t in (stream.container.start_time, stream.container.duration))
        reply.update(HeaderTime=duration, LastTime=max((p.time for p in packets), default=0) * tick)
        reply.update(BlankPackets=0 if stream.codec_context.name == "rawvideo" else sum(p.is_blank for p in packets))
    reply["CountPixels"] = 0 if is_timed else len(packets) * pixels
    if len(packets) > request["max_frames"] or reply["CountPixels"] > request["max_pixels"]:
        return

    with open_stream(request) as stream:
        errors: list[str] = []
        frames = decode_all(stream, errors)
        first = next((frame for frame in frames if frame is not None or len(errors) > 300), None)
        if first is None:
            raise Unusable(errors[0] if errors else "it has no frames")
        reply.update(Width=first.width, Height=first.height)
        info: dict[str, Any] = {"Orientation": orientation(first), "HDR": first.color_trc in HDR_TRANSFERS}
        info.update(PixelAspect=float(stream.sample_aspect_ratio or 1), BadStart=bool(errors) or first.is_corrupt)
        to_rgb(first, av.video.reformatter.VideoReformatter())  # not all pixel formats can be converted
        times = shown_times(packets)
        if is_timed and first.pts is not None:
            # No player can show the frames that precede the first key frame.
            start = min(first.pts, next((p.time for p in packets if p.is_key), first.pts))
            times = [t for t in times if t >= start]
            info.update(Frames=len(times), FirstTime=start, KeyDistance=key_distance(packets))
            info["BadStart"] |= first.pts != start  # damage can change the order of the decoder's output
        else:
            count = len(errors) + 1 + sum(1 for _ in frames)
            info.update(Frames=count, KeyDistance=count)
    if len(times) > 1 and times[-1] > times[0]:
        measured = (len(times) - 1) / ((times[-1] - times[0]) * tick)
        if not rate or rate * tick == 1 and rate > 1.5 * measured:  # the header gives only the unit of time
            rate = measured
        drift = max(abs((t - times[0]) * tick - i / rate) for i, t in enumerate(times))
        needs_timeline = drift > MAX_DRIFT or times[0] * tick - origin > MAX_DRIFT
        missing = abs(len(times) - info["Frames"])  # counted frames get the packets' times in order
        if missing and (needs_timeline or missing / rate > MAX_DRIFT):
            reply["HasUnknownTimes"] = True
        elif needs_timeline:
            if drift > MAX_DRIFT:
                periods = sorted(b - a for a, b in itertools.pairwise(times) if b > a)
                rate = min(max(rate, 1 / tick / periods[len(periods) // 2]), MAX_RESAMPLED_RATE)
            origin = min(origin / tick, times[0])
            info.update(Frames=round((times[-1] - origin) * tick * rate) + 1, Timeline=Timeline(Origin=origin, Step=1 / rate / tick))
            if info["Frames"] > request["max_frames"]:
                raise Unusable("its timestamps span too many frames")
    reply["Info"] = {**info, "Rate": rate}


def key_distance(packets: list[Packet]) -> float:
    total = distance = 0
    for packet in packets:
        distance = 1 if packet.is_key else distance + 1
        total += distance
    return total / len(packets)


def to_rgb(frame: Any, reformatter: Any) -> bytes | memoryview:
    """Converts by the frame's own tags for matrix and range."""
    plane = reformatter.reformat(frame, format="rgb24", threads=1).planes[0]
    data, row, stride = memoryview(plane), 3 * frame.width, plane.line_size
    if stride == row:
        return data[: row * frame.height]
    return b"".join(data[y * stride : y * stride + row] for y in range(frame.height))


def decode(request: Request, reply: dict[str, Any]) -> None:
    """Sends each requested frame that is undamaged."""
    reformatter = av.video.reformatter.VideoReformatter()
    errors: list[str] = []
    for index, frame in requested_frames(request, errors):
        if frame.width * frame.height > request["max_frame_pixels"]:
            errors.append("a frame has too many pixels")
            continue
        rgb = to_rgb(frame, reformatter)
        send({"Index": index, "Width": frame.width, "Height": frame.height})
        replies.write(rgb)
        replies.flush()
    if errors:
        reply["Problem"] = errors[0]


def probe(request: Request, reply: dict[str, Any]) -> None:
    """Reports a problem unless one of the requested frames can be decoded."""
    errors: list[str] = []
    if next(requested_frames(request, errors), None) is None:
        reply["Problem"] = errors[0] if errors else "frames are missing"


def requested_frames(request: Request, errors: list[str]) -> Iterator[tuple[int, Any]]:
    start = request["first_time"]
    return counted_frames(request, errors) if start is None else timed_frames(request, start, errors)


def counted_frames(request: Request, errors: list[str]) -> Iterator[tuple[int, Any]]:
    """Decodes the file from its start to the last requested frame."""
    wanted: dict[int, list[int]] = {}
    times = shown_times(read_packets(request)) if request["timeline"] else []
    for index in request["indices"]:
        wanted.setdefault(shown_at(index, times, request["timeline"]), []).append(index)
    is_damaged = False
    with open_stream(request) as stream:
        for position, frame in zip(range(max(wanted) + 1), decode_all(stream, errors), strict=False):
            is_damaged = frame is None or frame.is_corrupt or is_damaged and not frame.key_frame
            if not is_damaged:
                yield from ((index, frame) for index in wanted.get(position, ()))


def read_packets(request: Request) -> list[Packet]:
    with open_stream(request) as stream:
        return list_packets(stream, request["max_frames"])[0]


def shown_times(packets: list[Packet]) -> list[int]:
    return sorted(p.time for p in packets if p.is_shown)


def timed_frames(request: Request, start: int, errors: list[str]) -> Iterator[tuple[int, Any]]:
    """Decodes only from the key frame before each requested frame."""
    packets = read_packets(request)
    times = [t for t in shown_times(packets) if t >= start]
    wanted: dict[int, list[int]] = {}
    for index in request["indices"]:
        if (position := shown_at(index, times, request["timeline"])) < len(times):
            wanted.setdefault(times[position], []).append(index)
    if request["op"] == "probe" and wanted:  # try first the frame that is nearest after a key frame
        keys = [start, *sorted(p.time for p in packets if p.is_key and p.time > start)]
        nearest = min(wanted, key=lambda t: t - keys[bisect.bisect_right(keys, t) - 1])
        yield from timed_frames({**request, "op": "decode", "indices": wanted[nearest]}, start, [])
    # Some key frames only begin a gradual refresh, or refer to earlier frames, so later passes start earlier.
    for keys_back in (1, 2, len(packets)):
        if wanted and (keys_back <= 2 or not errors):
            with open_stream(request) as stream:
                for frame in decode_runs(stream, needed_runs(packets, wanted, keys_back), wanted, errors):
                    for index in wanted.pop(frame.pts):
                        yield index, frame


def shown_at(index: int, times: list[int], timeline: Timeline | None) -> int:
    """Returns the position in times of the frame that a player shows in the middle of that index's period."""
    if timeline is None:
        return index
    return max(bisect.bisect_left(times, timeline["Origin"] + (index + 0.5) * timeline["Step"]) - 1, 0)


def needed_runs(packets: list[Packet], wanted: dict[int, list[int]], keys_back: int) -> list[range]:
    """Returns the disjoint ranges of packets that the frames at the wanted times depend on."""
    keys: list[int] = []
    runs: list[range] = []
    for position, packet in enumerate(packets):
        if packet.is_key:
            keys.append(position)
        if packet.time in wanted and packet.is_shown:
            back = keys_back + bool(keys and packets[keys[-1]].time > packet.time)  # in an open GOP
            first = keys[-back] if back <= len(keys) else 0
            while runs and runs[-1].stop >= first:
                first = min(first, runs.pop().start)
            runs.append(range(first, position + 1))
    return runs


def decode_runs(stream: Any, runs: list[range], wanted: dict[int, list[int]], errors: list[str]) -> Iterator[Any]:
    """Yields the wanted frames, apart from those that are decoded between an error and the next key frame."""
    codec, packets = stream.codec_context, enumerate(demux(stream))
    damaged: set[int] = set()
    follows_corrupt = False

    def feed(packet: Any) -> list[Any] | None:
        try:
            return list(codec.decode(packet))
        except av.FFmpegError as error:
            errors.append(describe(error))
            return None

    def usable(frames: list[Any] | None) -> Iterator[Any]:
        nonlocal follows_corrupt
        for frame in frames or ():
            follows_corrupt = frame.is_corrupt or follows_corrupt and not frame.key_frame
            if frame.pts in wanted and frame.pts not in damaged and not follows_corrupt:
                yield frame

    for run in runs:
        is_damaged = follows_corrupt = False
        for position, packet in packets:
            if position < run.start:
                continue
            if codec.name == "h264":  # in HEVC, higher temporal layers may refer to such frames
                codec.skip_frame = "DEFAULT" if packet.pts in wanted else "NONREF"
            frames = feed(packet)
            is_damaged = frames is None or is_damaged and not packet.is_keyframe
            if is_damaged:
                damaged.add(packet.pts)
            yield from usable(frames)
            if position == run[-1]:
                break
        yield from usable(feed(None))
        codec.flush_buffers()


def serve(request: Request) -> None:
    with contextlib.suppress(ValueError, OSError):  # the limit is lower already, or macOS refuses it
        resource.setrlimit(resource.RLIMIT_DATA, (request["max_bytes"], request["max_bytes"]))
    began = time.process_time()
    signal.setitimer(signal.ITIMER_PROF, request["max_seconds"])  # SIGPROF ends the process, also within FFmpeg
    reply: dict[str, Any] = {}
    try:
        {"scan": scan, "probe": probe, "decode": decode}[request["op"]](request, reply)
    except Exception as error:
        # A damaged index can cause a seek to an invalid offset.
        is_disk = isinstance(error, OSError) and not isinstance(error, av.FFmpegError) and error.errno != errno.EINVAL
        if is_disk:
            reply["Failure"] = f"{describe(error)}; check the file's disk"
        elif isinstance(error, TypeError | AttributeError) and pyav_major() > NEWEST_TESTED_PYAV:
            reply["Failure"] = f"{describe(error)}; install PyAV {NEWEST_TESTED_PYAV} in place of {av.__version__}"
        else:
            reply["Problem"] = describe(error)
    signal.setitimer(signal.ITIMER_PROF, 0)
    send({**reply, "Seconds": time.process_time() - began})


def read_requests(requests: queue.SimpleQueue[Request]) -> None:
    """Ends the process with its input, also during a request."""
    for line in os.fdopen(0, "rb"):
        requests.put(json.loads(line))
    os._exit(0)


def main() -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    requests: queue.SimpleQueue[Request] = queue.SimpleQueue()
    threading.Thread(target=read_requests, args=(requests,), daemon=True).start()
    send({})
    while True:
        serve(requests.get())


try:
    import av

    if pyav_major() < OLDEST_PYAV:
        raise ImportError(f"it has version {av.__version__}, which is too old")
except ImportError as failure:
    version = ".".join(map(str, sys.version_info[:2]))
    send({"Problem": f"Python {version} cannot import av ({str(failure)[:200]})", "Python": sys.executable})
else:
    main()
