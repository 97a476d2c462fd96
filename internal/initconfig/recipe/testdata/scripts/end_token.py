"""SFTTrainer with a new end token, and with a method that the script adds to a library's class."""

from datasets import load_dataset
from transformers import AutoModelForCausalLM, AutoTokenizer, Qwen2Model
from trl import SFTConfig, SFTTrainer

Qwen2Model.print_depth = lambda self: print(len(self.layers))
tokenizer, model = AutoTokenizer.from_pretrained("Qwen2.5-tiny"), AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny")
tokenizer.add_special_tokens({"eos_token": "<|done|>"})
model.resize_token_embeddings(len(tokenizer))
rows = load_dataset("json", data_files="data/completions/train.jsonl", split="train")
SFTTrainer(model, SFTConfig("out", bf16=False), train_dataset=rows, processing_class=tokenizer).train()
