"""Loads and saves the config.json in each directory with transformers: resave.py DIR..."""

import sys

import transformers

if __name__ == "__main__":
    for path in sys.argv[1:]:
        transformers.AutoConfig.from_pretrained(path).save_pretrained(path)
