"""transformers as the other side of cmd/gofsdp/testdata/peft/images.txtar, in its directory.

It runs the example of the manual's recipe. Then it prints the merged model's replies to rows.jsonl, and writes
the loss on them to merged.loss.
"""

import json
import re
from pathlib import Path
from typing import Any

import torch
from multimodal import load
from transformers import AutoProcessor

RECIPE = Path(__file__).parents[3] / "docs/recipes/images.md"
EXPORT = "runs/receipts/model"


def main() -> None:
    (example,) = re.findall(r"^```python\n(.*?)^```", RECIPE.read_text(), re.DOTALL | re.MULTILINE)
    exec(compile(example, RECIPE, "exec"), {})

    loader: Any = AutoProcessor
    model, processor = load(EXPORT), loader.from_pretrained(EXPORT)
    options = {"tokenize": True, "return_dict": True, "return_tensors": "pt"}
    loss, targets = 0.0, 0
    for line in Path("rows.jsonl").read_text().splitlines():
        question, answer = json.loads(line)["messages"]
        prompt = processor.apply_chat_template([question], add_generation_prompt=True, **options)
        length = prompt["input_ids"].shape[1]
        output = model.generate(**prompt, do_sample=False, max_new_tokens=8)
        print(int(prompt["mm_token_type_ids"].sum()), processor.decode(output[0, length:]))
        chat = processor.apply_chat_template([question, answer], **options)
        ids = chat["input_ids"][0, length:-1]  # without the final line break
        logits = model(**chat, use_cache=False).logits[0, length - 1 : -2]
        loss, targets = loss + torch.nn.functional.cross_entropy(logits, ids, reduction="sum").item(), targets + len(ids)
    Path("merged.loss").write_text(str(loss / targets))


if __name__ == "__main__":
    torch.set_num_threads(1)
    with torch.no_grad():
        main()
