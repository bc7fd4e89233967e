name: smol
inputs:
  - to_gguf.py
  - path: model
    from: hf://HuggingFaceTB/SmolLM2-135M-Instruct
    include: [config.json, "tokenizer*.json", model.safetensors]
run: |
  python3 to_gguf.py model smol.gguf
  exec llama-server --model smol.gguf --alias smol --host 127.0.0.1 --port $PORT \
    --threads $CAUSEWAY_CPUS --ctx-size 2048 --parallel 2 --offline
resources: { cpu: 1, memory: 1536M }
service: { model: smol, ready: /health, replicas: 2, concurrency: 2, engine_key: LLAMA_API_KEY }
