"""DPO with changes after the constructor."""

from datasets import load_dataset
from transformers import AutoModelForCausalLM, AutoTokenizer
from trl import DPOConfig, DPOTrainer


class NamedTrainer(DPOTrainer):
    def __init__(self, *args, **kwargs):
        self.title = ""
        super().__init__(*args, **kwargs)
        self.beta = 0.7


NAME = "Qwen2.5-tiny"
model, tokenizer = AutoModelForCausalLM.from_pretrained(NAME), AutoTokenizer.from_pretrained(NAME)
pairs = load_dataset("json", data_files="data/pairs/train.jsonl", split="train")
config = DPOConfig("out", bf16=False, report_to="none")
trainer = NamedTrainer(model, args=config, train_dataset=pairs, processing_class=tokenizer)
trainer.title = "pairs"
config.label_smoothing = 0.2
trainer.train()
