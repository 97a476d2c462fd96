# Fine-tunes Qwen2.5-1.5B to name the intent of a bank customer's question.
#
# The data is BANKING77 (PolyAI; Casanueva et al., 2020; CC BY 4.0). Copy train.csv and
# test.csv from banking_data/ in github.com/PolyAI-LDN/task-specific-datasets next to this
# file, run "gofsdp deploy package --working-dir . -o finetune.zip", and put the zip on the
# volume. Or leave out --package below to upload it from your machine.
#
# finetune.rayjob.yaml is the output of:
#   gofsdp deploy render finetune.yaml --volume-claim fsx-lustre-pvc --package /fsx/finetune.zip --env HF_HOME=/fsx/hf_cache
model: Qwen/Qwen2.5-1.5B
data:
  path: [train.csv]
  validation: [test.csv]
  template:
    prompt: "{{ text }}\nIntent:"
    completion: " {{ category | replace('_', ' ') }}"
  sequence_length: 256
train:
  epochs: 2
  batch: 8
  precision: bf16
  lr: 2e-5
  warmup: 10
  eval_every: 50
  export: bf16
  task: # accuracy before and after training
    path: [test.csv]
    limit: 512
scaling:
  device: cuda
  num_workers: 8
  nodes: 2
  sharding:
    strategy: auto
    reduce_dtype: bf16
  nccl:
    require: efa
