"""SFTTrainer with packing and an adapter that it continues, so that the first step does not depend on random numbers."""

from datasets import load_dataset
from peft import PeftModel
from transformers import AutoModelForCausalLM
from trl import SFTConfig, SFTTrainer

model = AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny", dtype="float32")
config = SFTConfig(
    "out", per_device_train_batch_size=1, packing=True, max_length=512, max_steps=3, bf16=False, report_to="none"
)
rows = load_dataset("json", data_files="data/completions/train.jsonl", split="train").select(range(8))
SFTTrainer(PeftModel.from_pretrained(model, "adapter", is_trainable=True), args=config, train_dataset=rows).train()
