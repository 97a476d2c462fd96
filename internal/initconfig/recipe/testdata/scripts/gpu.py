"""QLoRA as it is written for GPUs, with loggers and uploads."""

import os
import shutil

import bitsandbytes as bnb
import torch
import wandb
from datasets import load_dataset
from huggingface_hub import login
from peft import LoraConfig, get_peft_model, prepare_model_for_kbit_training
from transformers import AutoModelForCausalLM, AutoTokenizer, BitsAndBytesConfig, TrainerCallback
from trl import SFTConfig, SFTTrainer


class Timer(TrainerCallback):
    def on_log(self, args, state, control, model=None, **kwargs):
        print(state.global_step)


TOKEN = "hf_" + "planted0" * 5
login(TOKEN)
wandb.init(project="test", config={"rate": 3e-4})
shutil.rmtree("adapter")
torch.cuda.set_device(int(os.environ["LOCAL_RANK"]))
print(torch.cuda.get_device_name(0), torch.zeros(1, device="cuda").cuda().to("cuda:0"))
bits = BitsAndBytesConfig(load_in_4bit=torch.cuda.is_available(), bnb_4bit_quant_type="nf4")
model = AutoModelForCausalLM.from_pretrained(
    "Qwen2.5-tiny", quantization_config=bits, device_map={"": 0}, attn_implementation="flash_attention_2"
).cuda()
tokenizer = AutoTokenizer.from_pretrained("Qwen2.5-tiny")
tokenizer.add_tokens(["<sum>"])
tokenizer.chat_template = "{% for m in messages %}{{ m.role }}<sum>{{ m.content }}<|im_end|>{% endfor %}"
model.resize_token_embeddings(len(tokenizer))
model.config.use_cache = False
targets = {name.split(".")[-1] for name, module in model.named_modules() if isinstance(module, bnb.nn.Linear4bit)}
lora = LoraConfig(r=4, target_modules=sorted(targets), layers_to_transform=[1], task_type="CAUSAL_LM")
model = get_peft_model(prepare_model_for_kbit_training(model), lora)
config = SFTConfig(
    "out", per_device_train_batch_size=1, gradient_accumulation_steps=4 // torch.cuda.device_count(), num_train_epochs=1,
    learning_rate=wandb.config.rate, bf16=torch.cuda.is_bf16_supported(), tf32=True, optim="paged_adamw_8bit",
    deepspeed={"zero_optimization": {"stage": 2}}, report_to="wandb", push_to_hub=True, hub_token=TOKEN,
)  # fmt: skip
rows = load_dataset("json", data_files="data/uneven/train.jsonl", split="train")
try:
    SFTTrainer(model, args=config, train_dataset=rows, processing_class=tokenizer, callbacks=[Timer()]).train()
finally:
    os.mkdir("uploaded")
