model: ./base
data: {path: [chats.jsonl], holdout: 0, sequence_length: 112, replay: 0.1}
train: {steps: 4, batch: 4, lr: 0.01, baseline: none, drift: true, weights: fresh, lora: {rank: 1, targets: [down_proj]}}
scaling: {device: cpu, threads: 1}
run: {checkpoint: {every: 2}}
