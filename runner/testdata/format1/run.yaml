model: model
data: {path: [random], sequence_length: 8}
train: {steps: 4, batch: 2, lr: 0.01}
scaling: {device: cpu}
