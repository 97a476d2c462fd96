"""transformers and PEFT as the other side of cmd/gofsdp/testdata/peft/experts.txtar, in its directory.

It prints the replies of the models and the adapters that gofsdp trained. Then it writes a text-only
save and adapters of its own. NAME.loss has each one's loss on text.txt.
"""

import warnings
from typing import Any

import torch
from multimodal import load, reply
from peft import LoraConfig, PeftModel, get_peft_model
from qwen35 import MESSAGES, write_loss
from transformers import AutoModelForCausalLM, AutoTokenizer, GenerationConfig

EXPERTS = ["mlp.experts.gate_up_proj", "mlp.experts.down_proj"]

# By name: the base, and settings of the adapter. On Qwen3, all-linear includes the experts and the router.
ADAPTERS: dict[str, tuple[str, dict[str, Any]]] = {
    "all-linear": ("q3", dict(target_modules="all-linear")),
    "down-only": ("q3", dict(target_modules=[], target_parameters=EXPERTS[1:])),
    "with-shared": ("q35", dict(target_modules="all-linear", target_parameters=EXPERTS, rank_pattern={"experts.down_proj": 2})),
}


def load_model(directory: str) -> Any:
    return load(directory) if "q35" in directory else load(directory, AutoModelForCausalLM)


def main() -> None:
    for run in "q35", "q35-lora", "q3-lora", "q3-nf4":
        directory = f"runs/{run}/model"
        model = load_model(directory)
        print(directory, *(reply(model, directory, message) for message in MESSAGES))
    for base in "q35", "q3":
        directory = f"runs/{base}-lora/adapter"
        with warnings.catch_warnings():
            warnings.filterwarnings("error", module="peft")  # PEFT only warns of missing tensors
            model = PeftModel.from_pretrained(load_model(base), directory)
        stops = GenerationConfig.from_pretrained(directory).eos_token_id
        print(directory, *(reply(model, directory, message, eos_token_id=stops) for message in MESSAGES))
        write_loss(model, f"{base}-lora", base)
    loader: Any = AutoModelForCausalLM
    model = loader.from_pretrained("q35", dtype=torch.float32)
    model.save_pretrained("q35-text")
    AutoTokenizer.from_pretrained("q35").save_pretrained("q35-text")
    write_loss(model, "q35-text", "q35")
    for name, (base, settings) in ADAPTERS.items():
        model = get_peft_model(load_model(base), LoraConfig(task_type="CAUSAL_LM", r=4, **settings))
        for parameter, values in model.named_parameters():
            if values.requires_grad and ".visual." not in parameter:
                values.add_(0.1 * torch.randn_like(values))
        model.save_pretrained(name)
        write_loss(model, name, base)


if __name__ == "__main__":
    torch.set_num_threads(1)
    torch.manual_seed(0)
    with torch.no_grad():
        main()
