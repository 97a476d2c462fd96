"""Changes adapters after PEFT has built them, and checks init's description of each. The last one is trained."""

import torch
from datasets import Dataset
from gofsdp_script import inspection, session
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM
from trl import SFTConfig, SFTTrainer
from trl.trainer.utils import disable_dropout_in_model


def build(is_continued=False):
    base = AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny")
    model = get_peft_model(base, LoraConfig(r=4, lora_alpha=8, lora_dropout=0.1, target_modules=["q_proj"]))
    if is_continued:
        model.load_adapter("adapter", "default", is_trainable=True)
    return model, [layer.self_attn.q_proj for layer in base.model.layers]


def refusals(model):
    inspection.describe_model(model)
    found = [f"{finding.key}: {finding.text}" for finding in session.refusals]
    session.refusals.clear()
    return found


def replace_matrix(layer):
    layer.lora_B.default.weight = torch.nn.Parameter(torch.ones(layer.out_features, 4))


# Each case has a change, the number of layers that get it, whether the adapter is loaded, and the refusal.
for change, count, is_continued, want in [
    (lambda layer: layer.lora_B.requires_grad_(False), None, False, "lora: the script freezes only one"),
    (lambda layer: layer.lora_A.requires_grad_(False), 1, False, "lora: the script freezes only one"),
    (lambda layer: layer.set_scale("default", 2), 1, False, "alpha 16 and dropout 0.1, but all layers share"),
    (lambda layer: layer.set_scale("default", 0), None, False, "with a positive alpha"),
    (lambda layer: setattr(layer.lora_dropout.default, "p", 0.5), 1, False, "dropout 0.5, but all layers share"),
    (lambda layer: layer.scale_layer(2), None, True, "a loaded adapter keeps its own"),
    (lambda layer: layer.enable_adapters(False), 1, True, "does not train the loaded adapter"),
    (replace_matrix, 1, False, "weights: the script replaces lora_A or lora_B"),
    (lambda layer: layer.enable_adapters(False), 1, False, ""),
    (disable_dropout_in_model, None, True, ""),
]:
    model, layers = build(is_continued)
    for layer in layers[:count]:
        change(layer)
    got = refusals(model)
    assert len(got) == bool(want) and want in "".join(got), (want, got)

model, layers = build()
model.peft_config["default"].r = 64  # PEFT does not read it again
for layer in layers:
    layer.set_scale("default", 4)
    layer.lora_dropout.default.p = 0.25
rows = Dataset.from_list([{"text": f"What is {n}?"} for n in range(4)])
SFTTrainer(model, SFTConfig("out", max_steps=1), train_dataset=rows).train()
