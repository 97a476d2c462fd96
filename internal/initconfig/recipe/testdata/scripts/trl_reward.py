"""GRPO with one of TRL's own rewards, and a template that is set on the processor."""

from datasets import load_dataset
from transformers import AutoProcessor
from trl import GRPOConfig, GRPOTrainer
from trl.rewards import get_soft_overlong_punishment

processor = AutoProcessor.from_pretrained("Qwen3-VL-tiny")
processor.chat_template = processor.chat_template.replace("Be kind.", "Be exact.")
rows = load_dataset("json", data_files="data/prompts/train.jsonl", split="train")
config = GRPOConfig("out", num_generations=2, max_completion_length=8, bf16=False)
GRPOTrainer("Qwen3-VL-tiny", get_soft_overlong_punishment(8, 4), config, rows, processing_class=processor).train()
