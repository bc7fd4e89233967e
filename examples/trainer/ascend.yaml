# Trains LoRA adapters on eight Ascend 910B, with a model from ModelScope. It has not been run: see README.md.
name: ascend
# CANN must suit the machine's driver, and torch-npu must suit CANN and have the version of torch.
image: quay.io/ascend/cann:8.5.0-910b-ubuntu22.04-py3.11
environment:
  file: requirements.txt
  packages: [torch==2.9.0, torch-npu==2.9.0]
  env: { UV_TORCH_BACKEND: cpu }
workdir: .
# `run` replaces the image's entry point, so it sets CANN's variables itself.
run: |
  source /usr/local/Ascend/ascend-toolkit/set_env.sh
  torchrun finetune.py --output_dir checkpoints --lora_rank 16 --num_train_epochs 3 --save_steps 200 --logging_steps 10 \
    --per_device_train_batch_size 2 --learning_rate 2e-4 \
    --bf16 --gradient_checkpointing --ddp_find_unused_parameters false --disable_tqdm true
inputs:
  - { path: model, from: "modelscope://Qwen/Qwen3-8B" }
  - data:corpus
outputs: [tuned/]
checkpoint: checkpoints
resources: { chips: "Ascend910B:8" }
max_runtime: 12h
