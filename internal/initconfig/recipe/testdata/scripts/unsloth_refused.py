"""Each line that ends with a key is refused under that key."""

from unsloth import FastLanguageModel, UnslothTrainer, UnslothTrainingArguments  # isort: skip

from datasets import load_dataset

model, tokenizer = FastLanguageModel.from_pretrained("Qwen2.5-tiny", max_seq_length=1024)  # config
model = FastLanguageModel.get_peft_model(model, modules_to_save=["embed_tokens"], qat_scheme="int4")  # qat_scheme
model.save_pretrained_merged("Qwen2.5-tiny", tokenizer)  # save
model.push_to_hub_gguf("me/model", tokenizer)  # upload
rows = load_dataset("json", data_files="data/texts/train.jsonl", split="train")
config = UnslothTrainingArguments(embedding_learning_rate=1e-6)
trainer = UnslothTrainer(model=model, tokenizer=tokenizer, train_dataset=rows, args=config)  # embedding_learning_rate
trainer.train()
