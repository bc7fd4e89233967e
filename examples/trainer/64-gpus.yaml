# Fine-tunes all weights on eight servers with eight GPUs each, for up to two weeks. It has not been run: see README.md.
name: 64-gpus
image: pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime
environment: requirements.txt
workdir: .
# torchrun needs no options: Causeway gives it the servers' addresses and the number of GPUs.
run: |
  torchrun finetune.py --output_dir checkpoints --num_train_epochs 1 --save_steps 500 --logging_steps 10 \
    --per_device_train_batch_size 4 --max_length 2048 --learning_rate 2e-5 --warmup_steps 100 \
    --bf16 --gradient_checkpointing --ddp_find_unused_parameters false --dataloader_num_workers 4 --disable_tqdm true
inputs:
  - { path: model, from: "hf://Qwen/Qwen3-1.7B-Base" }
  - data:corpus
# The model becomes a dataset, which does not expire.
outputs: [{ path: tuned/, to: "data:tuned" }]
checkpoint: checkpoints
ranks: 8
resources: { gpus: "H800:8" }     # for each server
max_runtime: 14d
# The time to finish a step and save, when a server is drained or the time limit is reached.
grace_period: 10m
# Restart from the checkpoint if nothing is logged or saved for this long, as when a collective hangs. The default is an hour or more.
stall_timeout: 30m
# The most that all runs may cost, in fen: 500,000 yuan.
budget: { amount_minor: 50000000, currency: CNY }
