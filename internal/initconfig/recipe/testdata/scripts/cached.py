"""DPO against the model's own replies, which it caches, after saving a baseline."""

import json
import os

from datasets import Dataset, load_from_disk
from transformers import AutoModelForCausalLM, AutoTokenizer
from trl import DPOConfig, DPOTrainer

tokenizer, model = AutoTokenizer.from_pretrained("Qwen2.5-tiny"), AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny")
if not os.path.exists("pairs"):
    reply = tokenizer.decode(model.generate(**tokenizer("One", return_tensors="pt"))[0])
    Dataset.from_list([{"prompt": "One", "chosen": " two", "rejected": reply}] * 4).save_to_disk("pairs")
trainer = DPOTrainer(model, args=DPOConfig("out"), train_dataset=load_from_disk("pairs"), processing_class=tokenizer)
with open("baseline.json", "w") as file:
    json.dump(trainer.evaluate(), file)
trainer.train()
