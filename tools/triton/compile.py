"""Compiles kernels.py to PTX for sm_89 with the pinned Triton, without a GPU.

    python tools/triton/compile.py            writes cuda/sim/ptx/testdata/triton
    python tools/triton/compile.py --check    writes nothing, and exits with 1 if that directory is out of date

Only comments, blank lines and indentation are removed from Triton's output. A header gives the launch parameters.
"""

import argparse
import os
import sys
import tempfile
from pathlib import Path

import kernels
import triton
from triton.backends.compiler import GPUTarget
from triton.compiler import ASTSource

HERE = Path(__file__).resolve().parent
OUTPUT = HERE.parents[1] / "cuda/sim/ptx/testdata/triton"
WARPS = 2

# Parameter types, in order. ":16" promises a multiple of 16, which allows vector loads and cp.async.
SIGNATURES = {
    "gemm": "*bf16:16 *bf16:16 *fp32:16 i32 i32:16 i32:16",
    "attention": "*bf16:16 *bf16:16 *bf16:16 *bf16:16 *fp32:16 i32 fp32",
    "softmax": "*fp32:16 *fp32:16 i32",
    "cumsum": "*fp32:16 *fp32:16 i32",
}


def compile_kernel(name: str) -> str:
    """Returns the contents of a kernel's PTX file."""
    function = getattr(kernels, name)
    types = SIGNATURES[name].split()
    signature = {arg: t.removesuffix(":16") for arg, t in zip(function.arg_names, types, strict=True)}
    attrs = {(i,): [["tt.divisibility", 16]] for i, t in enumerate(types) if t.endswith(":16")}
    compiled = triton.compile(
        ASTSource(function, signature, attrs=attrs),
        target=GPUTarget("cuda", 89, 32),
        options={"num_warps": WARPS, "num_stages": 3, "enable_fp_fusion": True},
    )
    code = [line.partition("//")[0].strip() for line in compiled.asm["ptx"].splitlines()]
    if any(line.startswith((".file", ".loc\t", ".loc ", ".section")) for line in code):
        sys.exit(f"{name}: Triton emitted debug information, which contains local paths")
    header = [
        f"// threads={32 * WARPS} shared={compiled.metadata.shared}",
        f"// Generated from tools/triton/kernels.py by Triton {triton.__version__}. Do not edit; run `make triton`.",
    ]
    return "".join(f"{line}\n" for line in header + code if line)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--check", action="store_true", help="verify the committed PTX instead of writing it")
    args = parser.parse_args()
    if f"triton=={triton.__version__}" not in (HERE / "requirements.txt").read_text().splitlines():
        sys.exit(f"Triton {triton.__version__} is not the version in tools/triton/requirements.txt; run `make triton`")

    with tempfile.TemporaryDirectory() as cache:
        os.environ.update(TRITON_CACHE_DIR=cache, TRITON_DISABLE_LINE_INFO="1")
        files = {OUTPUT / f"{name}.ptx": compile_kernel(name) for name in SIGNATURES}
    stale = [path for path, text in files.items() if not path.exists() or path.read_text() != text]
    unused = sorted(set(OUTPUT.glob("*.ptx")) - set(files))
    if args.check:
        if stale or unused:
            sys.exit(f"out of date in {OUTPUT}: {', '.join(path.name for path in stale + unused)}; run `make triton`")
        return
    OUTPUT.mkdir(parents=True, exist_ok=True)
    for path in stale:
        path.write_text(files[path])
    for path in unused:
        path.unlink()


if __name__ == "__main__":
    main()
