"""Each line that ends with a key is refused under that key."""

import torch
from huggingface_hub import upload_folder
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, AutoTokenizer, Trainer, TrainerCallback, TrainingArguments
from transformers.loss import loss_utils

tokenizer = AutoTokenizer.from_pretrained("Qwen2.5-tiny")
model = AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny", attention_dropout=0.1)  # config, model, use_dora
model.generate(**tokenizer(["Hi"] * 4, return_tensors="pt").to(model.device))  # generate
model.save_pretrained("Qwen2.5-tiny")  # save
torch.save(model.state_dict(), "Qwen2.5-tiny/model.safetensors")  # save
upload_folder(repo_id="me/model", folder_path="Qwen2.5-tiny")  # upload
model.model.norm.weight.data.mul_(2)  # weights
torch.nn.init.zeros_(model.lm_head.weight)  # weights
model.model.norm.weight.data = model.model.norm.weight.data + 1  # weights
model.load_state_dict({})  # weights
model.model.layers = model.model.layers[:1]
model.model.layers[0].mlp.act_fn = torch.nn.ReLU()
model.model.norm.variance_epsilon = 0.1
model.model.norm.register_forward_hook(lambda module, inputs, output: output * 2)  # hooks
model.model.layers[0].mlp.forward = lambda x: x  # forward
torch.nn.functional.cross_entropy = lambda *args, **kwargs: 0  # patches
torch.optim.AdamW.step = lambda self, closure=None: None  # patches
loss_utils.LOSS_MAPPING["ForCausalLM"] = lambda *args, **kwargs: 0  # patches
torch.load = lambda *args, **kwargs: None
model = get_peft_model(model, LoraConfig(target_modules=["q_proj"])).merge_and_unload()  # merge_and_unload
model = get_peft_model(model, LoraConfig(target_modules=["v_proj"], use_dora=True))


class Weighted(Trainer):
    def compute_loss(self, *args, **kwargs):  # compute_loss
        return 2 * super().compute_loss(*args, **kwargs)

    def log(self, *args, **kwargs):
        pass


class Stopper(TrainerCallback):
    def on_step_end(self, args, state, control, **kwargs):  # callbacks
        control.should_training_stop = True


def collate(rows):
    batch = tokenizer(rows, padding="max_length", max_length=12, return_tensors="pt")
    batch["input_ids"][:, 0] = torch.randint(100, (len(rows),))
    return {**batch, "labels": batch["input_ids"], "weights": torch.ones(len(rows))}


Trainer._get_train_sampler = lambda *args: None  # _get_train_sampler
arguments = TrainingArguments("out", per_device_train_batch_size=2, remove_unused_columns=False)
options = {"callbacks": [Stopper()], "optimizers": (torch.optim.SGD(model.parameters()), None)}
rows = ["one", "two", "three", "four"]
trainer = Weighted(model, arguments, collate, rows, **options)  # optimizers, padding, data_collator
trainer.train()
