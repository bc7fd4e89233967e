# Fine-tunes the model in model/ on facts.txt. If its region is lost, it resumes elsewhere from the checkpoint.
name: finetune
workdir: .
run: python train.py --steps 60
resources: { cpu: 2, memory: 3G, storage: 4G }
checkpoint: { path: checkpoints, every: 5s }
grace_period: 30s
outputs: [tuned/, "*.json"]
