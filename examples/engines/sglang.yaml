# Not run: it was checked only against SGLang's source.
name: qwen
image: lmsysorg/sglang
inputs: [{ path: model, from: "hf://Qwen/Qwen3-8B" }]
run: |
  # On a shared machine, other users could read the key in a command line.
  (umask 077; echo "api-key: '$ENGINE_KEY'" >key.yaml)
  exec python3 -m sglang.launch_server --model-path model --served-model-name qwen \
    --host 127.0.0.1 --port $PORT --config key.yaml
resources: { gpus: "H800:1" }
service:
  model: qwen
  # This path waits up to 20 s for a token, and fails if a long prompt keeps the engine busy for longer.
  ready: { path: /health, timeout: 30s, unready_after: 2m }
  replicas: 2..8
  concurrency: 32
  engine_key: ENGINE_KEY
