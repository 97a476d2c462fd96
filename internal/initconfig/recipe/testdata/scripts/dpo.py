"""DPOTrainer on chats, with a reference of its own."""

from datasets import load_dataset
from transformers import AutoModelForCausalLM, AutoTokenizer
from trl import DPOConfig, DPOTrainer

model, reference = (AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny", torch_dtype="float32") for _ in range(2))
DPOTrainer(
    model,
    reference,
    args=DPOConfig(
        "out", per_device_train_batch_size=7, gradient_accumulation_steps=2, beta=0.3, bf16=False, report_to="none"
    ),
    train_dataset=load_dataset("json", data_files="data/message_pairs/train.jsonl", split="train"),
    processing_class=AutoTokenizer.from_pretrained("Qwen2.5-tiny"),
).train()
