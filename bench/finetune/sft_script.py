"""A user's TRL script, for the row script of waits.py: 100 steps of LoRA on BANKING77's intents."""

import sys

from datasets import load_dataset
from peft import LoraConfig
from trl import SFTConfig, SFTTrainer

model, rows, out, seed = sys.argv[1:]
config = SFTConfig(
    out,
    max_steps=100,
    per_device_train_batch_size=4,
    learning_rate=1e-3,
    warmup_steps=5,
    seed=int(seed),
    model_init_kwargs={"dtype": "float32"},
    bf16=False,
    gradient_checkpointing=False,
    save_strategy="no",
    report_to="none",
)
adapters = LoraConfig(r=16, lora_alpha=32, target_modules="all-linear", task_type="CAUSAL_LM")
trainer = SFTTrainer(
    model, args=config, train_dataset=load_dataset("json", data_files=rows, split="train"), peft_config=adapters
)
trainer.train()
trainer.save_model(out)
