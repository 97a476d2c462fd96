"""Random vision-language models, and their training in PyTorch, for images.py, tower.py and digits.py."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
import transformers
from banking77 import Record
from peer import Example, MicroBatch, Peer, lay_out

TOKENIZER = "HuggingFaceTB/SmolLM2-135M-Instruct"
DECODER_LINEARS = r".*language_model.*\.(\w+_proj|in_proj_\w+)"
TOWER_LINEARS = r".*visual\.(blocks|merger).*\.(qkv|\w*proj|linear_fc\d|mlp\.[02])"
SPECIAL_TOKENS = {
    "image_token_id": "<|image_pad|>",
    "video_token_id": "<|video_pad|>",
    "vision_start_token_id": "<|vision_start|>",
    "vision_end_token_id": "<|vision_end|>",
}
TEMPLATE = (
    "{% for m in messages %}{{ '<|im_start|>' + m.role + '\\n' }}"
    "{% if m.content is string %}{{ m.content }}{% else %}{% for part in m.content %}"
    "{{ '<|vision_start|><|image_pad|><|vision_end|>' if part.type == 'image' else part.text }}"
    "{% endfor %}{% endif %}{{ '<|im_end|>\\n' }}{% endfor %}"
    "{% if add_generation_prompt %}{{ '<|im_start|>assistant\\n' }}{% endif %}"
)


@dataclass(frozen=True)
class Family:
    model_type: str
    processor: str
    video_processor: str
    token_side: int  # pixels


QWEN35 = Family("qwen3_5", "Qwen3VLProcessor", "Qwen3VLVideoProcessor", 32)
QWEN25_VL = Family("qwen2_5_vl", "Qwen2_5_VLProcessor", "Qwen2VLVideoProcessor", 28)


def write_model(
    path: Path, family: Family, text: Record, vision: Record, min_tokens: int, words: str = "", seed: int = 0
) -> None:
    """Writes a model whose processor enlarges images to at least min_tokens.

    Its vocabulary is SmolLM2's or, if words are given, only those and the bytes.
    """
    tokenizer: Any = transformers.AutoTokenizer.from_pretrained(TOKENIZER)
    if words:
        tokenizer = tokenizer.train_new_from_iterator([words], vocab_size=512, show_progress=False)
    tokenizer.add_tokens(list(SPECIAL_TOKENS.values()), special_tokens=True)
    tokenizer.chat_template = TEMPLATE
    tokenizer.save_pretrained(path)
    config = transformers.AutoConfig.for_model(
        family.model_type,
        text_config=text | {"vocab_size": len(tokenizer), "bos_token_id": None, "eos_token_id": tokenizer.eos_token_id},
        vision_config=vision | {"out_hidden_size": text["hidden_size"]},
        tie_word_embeddings=True,
        **{key: tokenizer.convert_tokens_to_ids(token) for key, token in SPECIAL_TOKENS.items()},
    )
    torch.manual_seed(seed)
    loader: Any = transformers.AutoModelForImageTextToText
    loader.from_config(config, dtype=torch.float32).save_pretrained(path)
    processor = {
        "image_processor_type": "Qwen2VLImageProcessorFast",
        "processor_class": family.processor,
        "size": {"shortest_edge": min_tokens * family.token_side**2, "longest_edge": 1 << 24},
        "patch_size": family.token_side // 2,
        "merge_size": 2,
        "temporal_patch_size": 2,
        "image_mean": [0.5] * 3,
        "image_std": [0.5] * 3,
    }
    (path / "preprocessor_config.json").write_text(json.dumps(processor))
    (path / "video_preprocessor_config.json").write_text(json.dumps({"video_processor_type": family.video_processor}))


def chat(image: Path, question: str, answer: str) -> Record:
    content = [{"type": "image", "image": str(image)}, {"type": "text", "text": question}]
    return {"messages": [{"role": "user", "content": content}, {"role": "assistant", "content": answer}]}


@dataclass(frozen=True)
class ImageExample(Example):
    pixels: torch.Tensor
    grid: torch.Tensor


@dataclass(frozen=True)
class ImageBatch(MicroBatch):
    pixels: torch.Tensor
    grids: torch.Tensor


def collate(examples: Sequence[ImageExample]) -> ImageBatch:
    """Gives each example a row, because packed rows leak in transformers."""
    text = lay_out([[x] for x in examples])
    return ImageBatch(
        **vars(text), pixels=torch.cat([x.pixels for x in examples]), grids=torch.cat([x.grid for x in examples])
    )


class ImagePeer(Peer):
    """Trains all weights, or adapters on the linears. Images are decoded and resized before the timed steps."""

    loader = "AutoModelForImageTextToText"

    def __init__(
        self, model_dir: Path, threads: int, lora: tuple[int, int] | None = None, train_tower: bool = False
    ) -> None:
        targets = {"target_modules": f"{DECODER_LINEARS}|{TOWER_LINEARS}" if train_tower else DECODER_LINEARS}
        super().__init__(str(model_dir), threads, lora, targets=targets)
        if not train_tower:
            self.model.model.visual.requires_grad_(False)
        loader: Any = transformers.AutoProcessor
        self.processor = loader.from_pretrained(model_dir)

    def configure(self, settings: Record) -> None:
        """Moves the tower to a second parameter group if it has its own learning rate."""
        super().configure(settings)
        if rate := settings.get("vision", {}).get("lr"):
            tower, group = set(self.model.model.visual.parameters()), self.optimizer.param_groups[0]
            group["params"] = [p for p in self.parameters if p not in tower]
            self.optimizer.add_param_group(group | {"params": [p for p in self.parameters if p in tower], "lr": rate})

    def set_rate(self, step: int, steps: int) -> None:
        super().set_rate(step, steps)
        decoder, *others = self.optimizer.param_groups
        for tower in others:
            tower["lr"] = decoder["lr"] * self.settings["vision"]["lr"] / self.settings["lr"]

    def blocks(self) -> list[torch.nn.Module]:
        return [*self.model.model.visual.blocks, *self.model.model.language_model.layers]

    def encode(self, record: Record) -> ImageExample:
        question, answer = record["messages"]
        inputs = self.processor.apply_chat_template(
            [question], add_generation_prompt=True, tokenize=True, return_dict=True, return_tensors="pt"
        )
        reply = [*self.tokenizer.encode(answer["content"], add_special_tokens=False), self.tokenizer.eos_token_id]
        return ImageExample(inputs["input_ids"][0].tolist(), reply, inputs["pixel_values"], inputs["image_grid_thw"])

    def inputs(self, batch: MicroBatch) -> dict[str, torch.Tensor]:
        assert isinstance(batch, ImageBatch)
        kinds = (batch.ids == self.model.config.image_token_id).int()
        return {
            "input_ids": batch.ids,
            "mm_token_type_ids": kinds,
            "pixel_values": batch.pixels,
            "image_grid_thw": batch.grids,
        }

    def accuracy(self, examples: Sequence[ImageExample]) -> float:
        """Returns the share of greedy replies that equal the answer. All prompts and answers have equal lengths."""
        self.model.eval()
        prompts = collate([ImageExample(x.prompt, [0], x.pixels, x.grid) for x in examples])
        with torch.inference_mode():
            output = self.model.generate(
                **self.inputs(prompts),
                attention_mask=torch.ones_like(prompts.ids),
                do_sample=False,
                max_new_tokens=len(examples[0].answer),
                pad_token_id=self.tokenizer.pad_token_id,
            )
        replies = output[:, prompts.ids.shape[1] :].tolist()
        return sum(1 for x, reply in zip(examples, replies, strict=True) if reply == x.answer) / len(examples)
