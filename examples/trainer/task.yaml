# Fine-tunes all weights of a small model on a CPU. README.md says on what it was run.
name: trainer
environment: requirements.txt
workdir: .
run: |
  python3 finetune.py --output_dir checkpoints --max_steps "$STEPS" --save_steps 100 --logging_steps 2 \
    --per_device_train_batch_size 4 --learning_rate 1e-4 --lr_scheduler_type constant --disable_tqdm true
env: { STEPS: 6 }
inputs:
  - { path: model, from: "hf://distilbert/distilgpt2", include: [config.json, model.safetensors, tokenizer.json] }
  - data:corpus
outputs: [tuned/]
checkpoint: checkpoints
resources: { cpu: 1, memory: 4G, storage: 5G }
max_runtime: 1h
