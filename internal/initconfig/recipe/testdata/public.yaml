# Other people's recipes, by their place on GitHub. publicRecipe in public_test.go describes the fields.
# The refusals were judged right by a model, from the trainers' source.

- repository: okeeper/LLaMA-Factory
  commit: 4952483d3e6f523531b6300b7fc3d6341df13f4a
  path: qwen/qwen3_full_pt_sft.yaml
  files: [data/dataset_info.json, examples/deepspeed/ds_z3_config.json]
  model: Qwen3
  rows: alpaca
  gpus: 2

- repository: NovaSky-AI/SkyThought
  commit: 0d190f11fd8e885bbe113aeccacba5ccde5b1102
  path: skythought/train/LLaMA-Factory/examples/train_full/qwen2_full_simpo.yaml
  directory: skythought/train/LLaMA-Factory
  files: [data/dataset_info.json, examples/deepspeed/ds_z3_offload_config.json]
  model: Qwen2.5
  rows: sharegpt pairs
  gpus: 2
  refused: [template] # the fork's own

- repository: open-thoughts/open-thoughts
  commit: e3ad6c98b0e03ce7f42e7ee8064ab1c5a59f18cf
  path: train/OpenThinker-7B.yaml
  directory: train
  model: Qwen2.5
  rows: alpaca
  gpus: 2
  refused: [assistant_tag, content_tag, deepspeed, formatting, global_batch_size, messages, role_tag, template, user_tag] # a fork; the DeepSpeed file is not published

- repository: GAIR-NLP/LIMO
  commit: 2284c6a0e6653aa8894bd12fdecc1212ba706c3a
  path: train/examples/train_limo.yaml
  directory: train
  files: [data/dataset_info.json, examples/deepspeed/ds_z3_config.json]
  model: Qwen2.5
  rows: alpaca
  gpus: 2

- repository: hemingkx/TokenSkip
  commit: ef02f53b8c0f1be1922add79dfc06d74bda22d97
  path: configs/examples/train_lora/myllama3_lora_sft_compressed_gsm8k_llmlingua2_qwen_3B.yaml
  directory: configs
  model: Qwen2.5
  rows: alpaca
  gpus: 2

- repository: QwenLM/Qwen3
  commit: 7a2f61ffc7a20d47efcd2bf97f6f2bf52729042e
  path: examples/llama-factory/qwen2-7b-lora-sft.yaml
  model: Qwen2.5
  rows: alpaca
  gpus: 2

- repository: R2E-Gym/R2E-Gym
  commit: 69bc953542b428d1e4c8a59ce3ea1a32e50ef0f0
  path: train/train_r2egym_32B_agent.yaml
  files: [data/dataset_info.json=/train/dataset_info.json, "examples/deepspeed/ds_z3_offload_config.json=hiyouga/LLaMA-Factory@ff6d4d12eeb035d6ce06805a5733dd7b29f2ac30:examples/deepspeed/ds_z3_offload_config.json"]
  model: Qwen2.5
  rows: chats
  gpus: 2

- repository: TIGER-AI-Lab/CritiqueFineTuning
  commit: 44b83b8c442aa4c3f2a2921dad4a3a6eb4a87e7d
  path: train/scripts/train_qwen2_5-math-7b-cft/qwen2.5-math-7b-cft-webinstruct-50k.yaml
  directory: train/LLaMA-Factory
  files: [data/dataset_info.json, examples/deepspeed/ds_z3_config.json]
  model: Qwen2.5
  rows: alpaca
  gpus: 2

- repository: yihedeng9/OpenVLThinker
  commit: 6997b477510ba4417a2da3f15634fa05547f857b
  path: train/llama-factory/sft.yaml
  directory: train/llama-factory
  files: [data/dataset_info.json, examples/deepspeed/ds_z3_config.json]
  model: Qwen3-VL
  rows: chats
  gpus: 2

- repository: JingbiaoMei/ExPO-HM
  commit: 388728efe24790171e38d9932226eeedcd22edfe
  path: scripts/sft/qwen25vl/qwen25vl_3b_lora.yaml
  model: Qwen3-VL
  rows: alpaca
  gpus: 2
  datasets: 2

- repository: zjunlp/DataMind
  commit: 4b49ef052500c73b07b5a4955e1115da6cd9da16
  path: datamind/train/sft/LLaMA-Factory/examples/train_full/datamind_12k_full_sft.yaml
  directory: datamind/train/sft/LLaMA-Factory
  files: [data/dataset_info.json, examples/deepspeed/ds_z3_config.json]
  model: Qwen2.5
  rows: chats
  gpus: 2

- repository: hiyouga/LLaMA-Factory
  commit: ff6d4d12eeb035d6ce06805a5733dd7b29f2ac30
  path: examples/train_lora/qwen3_lora_dpo.yaml
  files: [data/dataset_info.json]
  model: Qwen3
  rows: sharegpt pairs
  gpus: 2

- repository: puzhiyuan/AiO
  commit: ec385316ea80180980bd6748dec77b3bfc76bce1
  path: train/ms-swift/sft/full/train_ddp.sh
  model: Qwen3
  rows: chats

- repository: puzhiyuan/AiO
  commit: ec385316ea80180980bd6748dec77b3bfc76bce1
  path: train/ms-swift/rlhf/grpo/internal_rollout/grpo_train.sh
  files: ["prompt.txt=modelscope/ms-swift@3602360a562313afbf2ef6065fdf61f271a2c5b9:examples/train/grpo/prompt.txt"]
  model: Qwen2.5
  rows: swift prompts
  append: --system prompt.txt # in place of its absolute path

- repository: modelscope/ms-swift
  commit: 3602360a562313afbf2ef6065fdf61f271a2c5b9
  path: examples/train/rlhf/simpo.sh
  model: Qwen2.5
  rows: swift pairs

- repository: modelscope/ms-swift
  commit: 3602360a562313afbf2ef6065fdf61f271a2c5b9
  path: examples/train/grpo/internal/gspo.sh
  model: Qwen2.5
  rows: swift prompts

- repository: HarideP/ms-swift
  commit: e3951362289593cf9764c4943b509e07f8e86486
  path: Qwen2.5-3B-gpro.sh
  files: [examples/train/grpo/plugin/plugin.py]
  model: Qwen2.5
  rows: swift prompts

- repository: hzhang57/Option-R1
  commit: fdeca12e695a0b33e472db759e1d64405570236a
  path: grpo_train.sh
  files: [examples/train/grpo/plugin/plugin.py, examples/train/grpo/prompt.txt]
  model: Qwen3-VL
  rows: swift prompts
  validation: true

- repository: justairr/SATORI-R1
  commit: 8857b30f6a0931f5a2db566dbd1e91607eea481f
  path: qwen2.5_grpo.sh
  files: [plugin.py, prompt.txt]
  model: Qwen3-VL
  rows: swift prompts
  validation: true

- repository: IntMeGroup/DFBench
  commit: 8b7b5d4b61c7f981b90754e08e4c1fa71dc9233b
  path: qwen2.5/train.sh
  directory: qwen2.5
  model: Qwen3-VL
  rows: chats
  validation: true

- repository: YyWooo/LMME3DHF
  commit: eb08147b2330a04d9dd3ff5d8515f26626264459
  path: main/train_LLM.sh
  directory: main
  model: Qwen3-VL
  rows: chats
  validation: true
  datasets: 2

- repository: volcengine/verl
  commit: b178a3cd56f58b2d502255daba591e92833930a7
  path: examples/grpo_trainer/run_qwen2-7b.sh
  model: Qwen2.5
  rows: verl prompts
  validation: true

- repository: gongyisheng/playground
  commit: a0f036762c6bf072d2d6d83d2c2760fdfc3df07b
  path: llm/grpo_math/verl/train_lora.sh
  model: Qwen3
  rows: verl prompts
  validation: true

- repository: Lintianqianjin/LangGFM
  commit: 0629b18b4f76c7c2db577539072aff624b3e2366
  path: scripts/rl/train_script/shortest_path.sh
  model: Qwen2.5
  rows: verl prompts
  validation: true

- repository: SymbiontConjurer/TinyZero
  commit: adab179d32d2b8a0436d08b84fc96d015359fd01
  path: scripts/grpo/train_qwen_1.5b_grpo.sh
  model: Qwen2.5
  rows: verl prompts
  validation: true
  refused: [actor_rollout_ref.rollout.n] # one completion per prompt

- repository: hiyouga/EasyR1
  commit: b44b311b669bf1fd1aa2fc36f2251482ba33cb16
  path: examples/qwen2_5_vl_32b_geo3k_grpo.sh
  files: [examples/config.yaml, examples/reward_function/math.py, examples/format_prompt/math.jinja]
  model: Qwen3-VL
  rows: problems
  validation: true

- repository: Debugger001/Length-Aware-LLM
  commit: 66445befe82edad07f6412da7dc10f48c2f2220c
  path: examples/qwen2_5_0_5b_math_grpo.sh
  files: [examples/config.yaml, examples/reward_function/math.py, examples/format_prompt/math_format.jinja]
  model: Qwen2.5
  rows: problems
  validation: true
  refused: [algorithm.dual_lr, algorithm.hit_cap_coef, algorithm.lambda_len_init, algorithm.penalty_cap, algorithm.threshold] # a fork

- repository: yihedeng9/OpenVLThinker
  commit: 6997b477510ba4417a2da3f15634fa05547f857b
  path: train/easyr1/examples/openvlthinker_grpo_medium.sh
  directory: train/easyr1
  files: [examples/config.yaml, examples/reward_function/r1v.py, examples/format_prompt/math_format.jinja]
  model: Qwen3-VL
  rows: problems
  validation: true

- repository: huggingface/trl
  commit: f2cd57710ae345ea6428ae95363267fcf38a3dc8
  path: trl/scripts/sft.py
  model: Qwen2.5
  rows: chats
  gpus: 1
  validation: true

- repository: huggingface/trl
  commit: f2cd57710ae345ea6428ae95363267fcf38a3dc8
  path: trl/scripts/dpo.py
  model: Qwen2.5
  rows: message pairs
  gpus: 1
  validation: true
