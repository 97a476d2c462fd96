"""The rows of compare.py that other benchmarks measure, so that one command gives the README's table."""

import json
import sys

import yaml
from banking77 import Record
from harness import ROOT, Harness, call

FSDP2 = "FSDP2 compiled, tuned"


def run_script(harness: Harness, name: str, *flags: str) -> None:
    args = harness.args
    call([sys.executable, ROOT / "bench/finetune" / name, f"--gofsdp={args.gofsdp}", f"--rounds={args.rounds}", *flags])


def fsdp2(harness: Harness) -> Record:
    """Runs the scenario step-98m-f32 with this interpreter, and without the slower eager FSDP2."""
    scenario = yaml.safe_load((ROOT / "bench/scenarios/step-98m-f32.yaml").read_text())
    ours, peer = (side for side in scenario["sides"] if side["name"] in ("gofsdp", FSDP2))
    peer["command"][0] = sys.executable
    scenario |= {"rounds": harness.args.rounds, "sides": [ours, peer], "shares": [{"of": "gofsdp"}, {"of": FSDP2}]}
    scenario["ratios"] = [{"of": "gofsdp", "against": FSDP2, "by": "speed"}]
    path = harness.work / "fsdp2.yaml"
    path.write_text(yaml.safe_dump(scenario))
    call([harness.args.gofsdp, "bench", "run", path, "--device=cpu", f"--out={harness.work}"])
    result = json.loads(path.with_suffix(".json").read_text())
    spread = result["ratios"][0]["spread"]
    samples = {key: result[key] for key in ("shares", "disagreement", "rounds")}
    return {"peer": FSDP2, "ratio": spread["median"], "range": [spread["low"], spread["high"]]} | samples


def grpo(harness: Harness) -> Record:
    run_script(harness, "grpo.py", "--parts=long", "--variants=lora", f"--out={harness.work}")
    result = json.loads((harness.work / "grpo-long-lora.json").read_text())
    summary = result.pop("summary")
    return {"peer": "TRL", **summary, **result}


def generation(harness: Harness, shape: str, *flags: str) -> Record:
    path = harness.work / "generation.json"
    inputs = [str(ROOT / ".cache/smollm2"), str(harness.args.llama_cpp)]
    run_script(harness, "generation.py", *inputs, f"--rows={shape}", f"--out={path}", *flags)
    result = json.loads(path.read_text())
    return {"peer": "llama.cpp", **result["rows"][shape], "peer_build": result["llama.cpp"]}
