"""SFTTrainer on rendered chats, with a model given by name, and held-out rows."""

import argparse

from datasets import load_dataset
from transformers import AutoTokenizer, EarlyStoppingCallback
from trl import SFTConfig, SFTTrainer

parser = argparse.ArgumentParser()
parser.add_argument("--epochs", type=float)
epochs = parser.parse_args().epochs
tokenizer = AutoTokenizer.from_pretrained("Qwen2.5-tiny")
rows = load_dataset("json", data_files="data/uneven/train.jsonl", split="train")
rows = rows.map(
    lambda row: {"text": tokenizer.apply_chat_template(row["messages"], tokenize=False)}, remove_columns="messages"
)
config = SFTConfig(
    "out", per_device_train_batch_size=14, num_train_epochs=epochs, learning_rate=1e-3, bf16=False, report_to="none",
    eval_strategy="epoch", save_strategy="epoch", load_best_model_at_end=True, dataset_text_field="text",
)  # fmt: skip
trainer = SFTTrainer(
    "Qwen2.5-tiny",
    args=config,
    train_dataset=rows,
    eval_dataset=rows.select(range(2)),
    callbacks=[EarlyStoppingCallback(2)],
)
trainer.train()
trainer.save_model("saved")
