"""Checks that the example in a card gives the model the pixels and tokens of training, for every kind of image.

It is the other side of cmd/gofsdp/testdata/peft/image_kinds.txtar, and runs in its directory.

    kinds.py write           writes accepted/, refused/ and rows.jsonl
    kinds.py compare EXPORT  runs the card's example on each accepted image, and compares its inputs with trained.json;
                             then it prints the reply to the last
"""

import hashlib
import io
import json
import struct
import sys
import zlib
from pathlib import Path
from typing import Any

import numpy as np
from make import ORIENTATION, draw, write_images
from PIL import Image

QUESTION, ANSWER = "What is it?", "<|a|>(1,2)<|b|>"
RGBA = draw()
RGB, GRAY, BILEVEL = RGBA.convert("RGB"), RGBA.convert("L"), RGBA.convert("1")
DEEP = np.asarray(RGBA).astype(np.uint16) * 256 + 200  # its low bytes would round up


def png(samples: Any, depth: int, color_type: int, **chunks: bytes) -> bytes:
    """Returns a kind of PNG that Pillow does not write."""
    bits = np.unpackbits(samples.astype(">u2")[..., None].view(np.uint8), axis=-1)[..., -depth:]
    rows = b"".join(b"\0" + np.packbits(row).tobytes() for row in bits)
    header = struct.pack(">2I5B", samples.shape[1], samples.shape[0], depth, color_type, 0, 0, 0)
    content = b"\x89PNG\r\n\x1a\n"
    for kind, body in {"IHDR": header, **chunks, "IDAT": zlib.compress(rows), "IEND": b""}.items():
        content += struct.pack(">I", len(body)) + kind.encode() + body + struct.pack(">I", zlib.crc32(kind.encode() + body))
    return content


def tiff(samples: Any, tile: int = 0, planar: bool = False, tags: dict[int, list[int]] | None = None) -> bytes:
    """Returns an uncompressed big-endian TIFF with one strip or one tile for each plane."""
    height, width, channels = samples.shape
    padded = np.pad(samples, ((0, max(tile - height, 0)), (0, max(tile - width, 0)), (0, 0))).astype(samples.dtype.newbyteorder(">"))
    planes = [padded[..., c].tobytes() for c in range(channels)] if planar else [padded.tobytes()]
    offsets, sizes = [8 + i * len(planes[0]) for i in range(len(planes))], [len(plane) for plane in planes]
    entries = {256: [width], 257: [height], 258: [8 * samples.itemsize] * channels, 259: [1], 262: [2 if channels > 2 else 1]}
    entries |= {277: [channels], 284: [2 if planar else 1]} | (tags or {})
    entries |= {322: [tile], 323: [tile], 324: offsets, 325: sizes} if tile else {273: offsets, 279: sizes}
    data, directory = b"".join(planes), b""
    for tag, values in sorted(entries.items()):
        field = struct.pack(f">{len(values)}H", *values)
        if len(field) > 4:
            field, data = struct.pack(">I", 8 + len(data)), data + field
        directory += struct.pack(">2HI4s", tag, 3, len(values), field)
    return b"MM\0*" + struct.pack(">I", 8 + len(data)) + data + struct.pack(">H", len(entries)) + directory + bytes(4)


def saved(image: Image.Image, file_format: str, **options: Any) -> bytes:
    file = io.BytesIO()
    image.copy().save(file, file_format, **options)
    return file.getvalue()


def two_frames(file_format: str) -> bytes:
    return saved(RGB, file_format, save_all=True, append_images=[RGB.rotate(180)])


def bmp_with_alpha(header_size: int) -> bytes:
    header = struct.pack("<I2i2H2I16x4I", header_size, *RGBA.size, 1, 32, 3, 0, 0xFF0000, 0xFF00, 0xFF, 0xFF000000).ljust(header_size, b"\0")
    pixels: bytes = np.asarray(RGBA)[::-1, :, [2, 1, 0, 3]].tobytes()
    return b"BM" + struct.pack("<3I", 14 + header_size + len(pixels), 0, 14 + header_size) + header + pixels


def on_larger_canvas(gif: bytes) -> bytes:
    return gif[:6] + struct.pack("<2H", RGB.width + 9, RGB.height + 7) + gif[10:]


def without_huffman_tables(jpeg: bytes) -> bytes:
    return jpeg[: jpeg.index(b"\xff\xc4")] + jpeg[jpeg.index(b"\xff\xda") :]


def accepted_kinds() -> dict[str, bytes]:
    """Returns the kinds beyond those of make.py."""
    rgba, gray, palette = np.asarray(RGBA), np.asarray(GRAY), RGB.quantize(16)
    premultiplied = np.frombuffer(RGBA.convert("RGBa").tobytes(), np.uint8).reshape(rgba.shape)
    kinds = {
        "gray2.png": png(gray >> 6, 2, 0),
        "gray4.png": png(gray >> 4, 4, 0),
        "gray-key.png": saved(GRAY, "PNG", transparency=255),
        "bilevel-key.png": saved(BILEVEL, "PNG", transparency=0),
        "palette.png": saved(palette, "PNG"),
        "rgb16.png": png(DEEP[..., :3], 16, 2),
        "rgba16.png": png(DEEP, 16, 6),
        "gray-alpha16.png": png(DEEP[..., 2:], 16, 4),
        "gamma.png": png(rgba[..., :3], 8, 2, gAMA=struct.pack(">I", 100000)),
        "animated.png": two_frames("PNG"),
        "rgb.jfif": saved(RGB, "JPEG"),
        "no-ycbcr.jpg": saved(RGB, "JPEG", keep_rgb=True),
        "restarts.jpg": saved(RGB, "JPEG", restart_marker_blocks=2),
        "two-pictures.jpg": two_frames("MPO"),
        "opaque.gif": saved(palette, "GIF"),
        "key.gif": saved(palette, "GIF", transparency=3),
        "animated.gif": two_frames("GIF"),
        "canvas-key.gif": on_larger_canvas(saved(palette, "GIF", transparency=3)),
        "alpha-v4.bmp": bmp_with_alpha(108),
        "alpha-v5.bmp": bmp_with_alpha(124),
        "pages.tif": two_frames("TIFF"),
        "turned.tif": saved(RGB, "TIFF", tiffinfo={ORIENTATION: 6}),
        "predictor.tif": saved(RGB, "TIFF", compression="tiff_lzw", tiffinfo={317: 2}),
        "tiled.tif": tiff(rgba[..., :3], tile=48),
        "negative.tif": tiff(gray[..., None], tags={262: [0]}),
        "one-plane.tif": tiff(gray[..., None], planar=True),
        "rgb16.tif": tiff(DEEP[..., :3]),
        "rgba16.tif": tiff(DEEP, tags={338: [2]}),
        "premultiplied.tif": tiff(premultiplied, tags={338: [1]}),
        "fax3.tif": saved(BILEVEL, "TIFF", compression="group3", tiffinfo={262: 0}),
        "fax4.tif": saved(BILEVEL, "TIFF", compression="group4", tiffinfo={262: 0}),
        "fax4-reversed.tif": saved(BILEVEL, "TIFF", compression="group4", tiffinfo={262: 0, 266: 2}),
        "gray2-key.png": png(gray >> 6, 2, 0, tRNS=b"\0\1"),
    }
    for image in (BILEVEL, GRAY, palette, RGB, RGBA):
        kinds[f"{image.mode}.bmp"] = saved(image, "BMP")
        for compression in ("raw", "tiff_lzw", "tiff_adobe_deflate", "packbits"):
            kinds[f"{image.mode}-{compression}.tif"] = saved(image, "TIFF", compression=compression)
    return kinds


def refused_kinds() -> dict[str, bytes]:
    return {
        "gray16.png": png(DEEP[..., 0], 16, 0),
        "gray12.tif": tiff(DEEP[..., :1] >> 4),
        "rgb12.png": png(DEEP[..., :3] >> 4, 16, 2),
        "canvas.gif": on_larger_canvas(saved(RGB, "GIF")),
        "rgb16-key.png": png(DEEP[..., :3], 16, 2, tRNS=DEEP[4, 6, :3].astype(">u2").tobytes()),
        "planes.tif": tiff(np.asarray(RGB), planar=True),
        "planar-tiles16.tif": tiff(DEEP[..., :3], tile=48, planar=True),
        "reversed.tif": tiff(np.asarray(GRAY)[..., None], tags={266: [2]}),
        "fax3-black.tif": saved(BILEVEL, "TIFF", compression="group3"),
        "fax4-black.tif": saved(BILEVEL, "TIFF", compression="group4"),
        "fax3-2d.tif": saved(BILEVEL, "TIFF", compression="group3", tiffinfo={262: 0, 292: 1}),
        "fax3-fill.tif": saved(BILEVEL, "TIFF", compression="group3", tiffinfo={262: 0, 292: 4}),
        "jpeg.tif": saved(RGB, "TIFF", compression="jpeg"),
        "cmyk.tif": saved(RGB.convert("CMYK"), "TIFF"),
        "gray-alpha.tif": saved(RGBA.convert("LA"), "TIFF"),
        "big.tif": saved(RGB, "TIFF", big_tiff=True),
        "no-tables.jpg": without_huffman_tables(saved(RGB, "JPEG")),
        "animated.webp": two_frames("WEBP"),
        "rgb.avif": saved(RGB, "AVIF"),
        "rgb.jp2": saved(RGB, "JPEG2000"),
        "rgb.ppm": saved(RGB, "PPM"),
    }


def write() -> None:
    for folder, kinds in (("accepted", accepted_kinds()), ("refused", refused_kinds())):
        Path(folder).mkdir()
        for name, content in kinds.items():
            Path(folder, name).write_bytes(content)
    write_images(Path("accepted"))
    with open("rows.jsonl", "w") as rows:
        for path in sorted(Path("accepted").iterdir()):
            messages = [{"role": "user", "content": "<image>" + QUESTION}, {"role": "assistant", "content": ANSWER}]
            print(json.dumps({"messages": messages, "images": [str(path)]}), file=rows)


def tolerance(path: Path) -> int:
    """Returns the levels by which two correct decoders may differ."""
    if path.suffix in (".jpg", ".jfif", ".webp") and path.stem != "lossless":
        return 4
    return 1 if path.stem == "premultiplied" else 0


def compare(export: str) -> None:
    example = Path(export, "README.md").read_text().split("```python\n")[1].split("\n```")[0]
    loading, rest = example.replace('"MODEL"', repr(export)).split('text = "INPUT"')
    preparing, generate, replying = rest.partition("output = ")
    scope: dict[str, Any] = {"text": QUESTION}
    exec(loading, scope)
    trained = json.loads(Path("trained.json").read_text())
    answer = scope["tokenizer"].encode(ANSWER)
    paths, problems = sorted(Path("accepted").iterdir()), []
    for path in paths:
        exec(preparing.replace('"IMAGE"', repr(str(path))), scope)
        want, inputs = trained[hashlib.sha256(path.read_bytes()).hexdigest()], scope["inputs"]
        ids = inputs["input_ids"][0].tolist() + answer
        pixels = inputs["pixel_values"].numpy().ravel()
        if ids != want["IDs"][: len(ids)] or inputs["image_grid_thw"][0].tolist() != want["Grid"]:
            problems.append(f"{path.name}: the tokens or their grid differ")
        elif (levels := np.abs(pixels - np.float32(want["Patches"])).max() * 127.5) > tolerance(path) + 0.01:
            problems.append(f"{path.name}: pixels differ by {levels:.0f} levels")
    if problems:
        sys.exit("\n".join(problems))
    print(len(paths), "kinds are equal")
    exec(generate + replying, scope)


if __name__ == "__main__":
    if sys.argv[1] == "write":
        write()
    else:
        compare(sys.argv[2])
