"""A trainer that gets a PeftModel. The arguments are the objective, and "fresh" or "loaded"."""

import sys

import trl
from datasets import load_dataset
from peft import LoraConfig, PeftModel, get_peft_model
from transformers import AutoModelForCausalLM


def length(completions, **kwargs):
    return [float(len(completion)) for completion in completions]


objective, adapter = sys.argv[1:]
model = AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny", dtype="float32")
if adapter == "loaded":
    model = PeftModel.from_pretrained(model, "adapter", is_trainable=True)
else:
    model = get_peft_model(model, LoraConfig(r=4, target_modules="all-linear"))
file = "data/completions/train.jsonl" if objective == "sft" else "data/pairs/train.jsonl"
rows = load_dataset("json", data_files=file, split="train")
options = {"output_dir": "out", "bf16": False, "report_to": "none", "dataloader_num_workers": 1}
if objective == "sft":
    trainer = trl.SFTTrainer(model, args=trl.SFTConfig(**options), train_dataset=rows)
elif objective == "dpo":
    trainer = trl.DPOTrainer(model, args=trl.DPOConfig(**options), train_dataset=rows)
else:
    config = trl.GRPOConfig(beta=0.04, max_completion_length=8, **options)
    trainer = trl.GRPOTrainer(model, length, config, rows.select_columns("prompt"))
trainer.train()
