# Not run: it was checked only against vLLM's source and manual.
name: qwen
image: vllm/vllm-openai
inputs: [{ path: model, from: "hf://Qwen/Qwen3-8B" }]
run: exec vllm serve model --served-model-name qwen --host 127.0.0.1 --port $PORT
resources: { gpus: "H800:1" }
service:
  model: qwen
  ready: /health
  replicas: 2..8
  concurrency: 32
  # The key guards vLLM's routes below /v1 where replicas share a network. Its other routes take none.
  engine_key: VLLM_API_KEY
