"""DPOTrainer on images, or with --grpo GRPOTrainer."""

import sys

from datasets import Dataset
from PIL import Image
from transformers import AutoModelForImageTextToText, AutoProcessor
from trl import DPOConfig, DPOTrainer, GRPOConfig, GRPOTrainer

NAME = "Qwen3-VL-tiny"
model = AutoModelForImageTextToText.from_pretrained(NAME, dtype="float32")
processor = AutoProcessor.from_pretrained(NAME)


def pair(number):
    return {
        "images": [Image.open(f"data/{number}.png")],
        "prompt": [{"role": "user", "content": "Which?"}],
        "chosen": [{"role": "assistant", "content": f"Number {number}."}],
        "rejected": [{"role": "assistant", "content": "None."}],
    }


def brief(completions, **kwargs):
    """Its word is also a column's name, which it does not read."""
    return [-len(completion[0]["content"].replace("images", "")) for completion in completions]


rows = Dataset.from_list([pair(number) for number in range(4)])
options = {"per_device_train_batch_size": 4, "bf16": False, "report_to": "none"}
if "--grpo" in sys.argv:
    config = GRPOConfig("out", num_generations=2, max_completion_length=8, **options)
    GRPOTrainer(model, brief, config, rows, processing_class=processor).train()
else:
    config = DPOConfig("out", max_length=None, **options)
    DPOTrainer(model, args=config, train_dataset=rows, processing_class=processor).train()
