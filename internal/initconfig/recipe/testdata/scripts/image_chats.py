"""SFTTrainer with its own collator, on messages with images."""

from datasets import Dataset
from PIL import Image
from trl import SFTConfig, SFTTrainer

chat = [{"role": "user", "content": "Which?"}, {"role": "assistant", "content": "This one."}]
rows = Dataset.from_list([{"images": [Image.open(f"data/{number}.png")], "messages": chat} for number in range(4)])
SFTTrainer("Qwen3-VL-tiny", SFTConfig("out", max_length=None, bf16=False), train_dataset=rows).train()
