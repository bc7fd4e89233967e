# Trains LoRA adapters for an 8B model on one GPU. It has not been run on a GPU: see README.md.
name: lora
image: pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime
environment: requirements.txt
workdir: .
run: |
  python3 finetune.py --output_dir checkpoints --lora_rank 16 --num_train_epochs 3 --save_steps 200 --logging_steps 10 \
    --per_device_train_batch_size 4 --learning_rate 2e-4 --bf16 --gradient_checkpointing --disable_tqdm true
inputs:
  - { path: model, from: "hf://Qwen/Qwen3-8B" }
  - data:corpus
outputs: [tuned/]
checkpoint: checkpoints
# The GPU brings its share of the server's cores, memory and storage.
resources: { gpus: "H800:1" }
max_runtime: 12h
