# Teaches the test's random model to call a tool. It runs on the client, outside the project.
model: ./policy
data: {path: [project/agent/chats.jsonl], holdout: 0, sequence_length: 80, chat_template: project/agent/template.jinja}
train: {steps: 60, batch: 2, lr: 0.005, baseline: none}
scaling: {device: cpu, threads: 1}
run: {name: warm, storage_path: project/trained}
