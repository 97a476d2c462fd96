model: ./adapter
data: {path: [chats.jsonl], holdout: 0, sequence_length: 112, replay: 0.1, replay_prompts: [chats.jsonl]}
train: {steps: 4, batch: 4, lr: 0.01, baseline: none, drift: true, lora: {rank: 1, targets: [down_proj], base_model: ./base}}
scaling: {device: cpu, threads: 1}
run: {checkpoint: {every: 2}}
