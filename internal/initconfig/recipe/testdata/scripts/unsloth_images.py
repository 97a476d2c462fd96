"""Unsloth's collator for images."""

from unsloth import FastVisionModel  # isort: skip
from unsloth.trainer import UnslothVisionDataCollator  # isort: skip

from PIL import Image
from trl import SFTConfig, SFTTrainer

model, processor = FastVisionModel.from_pretrained("Qwen3-VL-tiny", load_in_4bit=False)
model = FastVisionModel.get_peft_model(model, finetune_vision_layers=False, finetune_mlp_modules=False, r=2)
FastVisionModel.for_training(model)


def chat(number):
    question = [{"type": "text", "text": "Which?"}, {"type": "image", "image": Image.open(f"data/{number}.png")}]
    answer = [{"type": "text", "text": f"Number {number}."}]
    return {"messages": [{"role": "user", "content": question}, {"role": "assistant", "content": answer}]}


SFTTrainer(
    model=model,
    tokenizer=processor,
    data_collator=UnslothVisionDataCollator(model, processor),
    train_dataset=[chat(number) for number in range(8)],
    args=SFTConfig(remove_unused_columns=False, dataset_kwargs={"skip_prepare_dataset": True}, max_length=512),
).train()
