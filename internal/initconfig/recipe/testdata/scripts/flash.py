"""SFTTrainer with packing and FlashAttention, under which a row does not attend to the others of its pack."""

from datasets import load_dataset
from trl import SFTConfig, SFTTrainer

rows = load_dataset("json", data_files="data/uneven/train.jsonl", split="train")
config = SFTConfig("out", packing=True, model_init_kwargs={"attn_implementation": "flash_attention_2"})
SFTTrainer("Qwen2.5-tiny", args=config, train_dataset=rows).train()
