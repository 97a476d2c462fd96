"""Prints a model's greedy reply to one message, with its special tokens: reply.py MODEL MESSAGE."""

import sys

from transformers import AutoModelForCausalLM, AutoTokenizer

directory, message = sys.argv[1:]
tokenizer = AutoTokenizer.from_pretrained(directory)
model = AutoModelForCausalLM.from_pretrained(directory)
chat = [{"role": "user", "content": message}]
prompt = tokenizer.apply_chat_template(chat, add_generation_prompt=True, return_tensors="pt", return_dict=True)
output = model.generate(**prompt, max_new_tokens=30, do_sample=False)
sys.stdout.write(tokenizer.decode(output[0, prompt["input_ids"].shape[1] :]))
