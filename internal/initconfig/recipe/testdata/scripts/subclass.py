"""A subclass that leaves the optimizer to optim, the first argument, and whose batch sampler caches an epoch as Axolotl's does."""

import sys

from torch.utils.data import DataLoader
from transformers import AutoModelForCausalLM, Trainer, TrainingArguments, default_data_collator


class CachedSampler:
    drop_last = True
    _batches = None

    def batches(self):
        if self._batches is None:
            self._batches = [[0, 1], [2, 3]] + ([] if self.drop_last else [[4]])
        return self._batches

    def __iter__(self):
        return iter(self.batches())

    def __len__(self):
        return len(self.batches())


class OwnTrainer(Trainer):
    def create_optimizer(self, *args, **options):
        return super().create_optimizer(*args, **options)

    def get_train_dataloader(self):
        loader = DataLoader(self.train_dataset, batch_sampler=CachedSampler(), collate_fn=default_data_collator)
        len(loader)
        return loader


model = AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny")
rows = [{"input_ids": [64 + i, 70, 257], "labels": [-100, 70, 257]} for i in range(5)]
OwnTrainer(model, TrainingArguments("out", per_device_train_batch_size=2, optim=sys.argv[1]), train_dataset=rows).train()
