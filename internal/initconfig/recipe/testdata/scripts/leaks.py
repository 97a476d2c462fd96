"""Each line that ends with a key is refused under that key."""

from datasets import Dataset
from transformers import AutoModelForCausalLM, AutoTokenizer
from trl import GRPOConfig, GRPOTrainer

HEADERS = {"Authorization": "Bearer planted0planted0planted0"}  # reward_funcs
JUDGE = "https://judge:planted0@example.com/score"  # reward_funcs
tokenizer, model = AutoTokenizer.from_pretrained("Qwen2.5-tiny"), AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny")
reply = model.generate(**tokenizer("Ask me.", return_tensors="pt"))  # generate


def signed(completions, **kwargs):
    return [len(HEADERS)] * len(completions)


def judged(completions, **kwargs):
    return [len(JUDGE)] * len(completions)


rows = Dataset.from_dict({"prompt": [tokenizer.decode(reply[0]), "One", "Two", "Three"]})
GRPOTrainer(model, [signed, judged], GRPOConfig("out"), rows, processing_class=tokenizer).train()
