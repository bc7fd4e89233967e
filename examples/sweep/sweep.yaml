# Eight learning rates, three at a time.
name: sweep
array: 0-7%3
inputs: [fit.py]
run: python3 fit.py "$CAUSEWAY_ARRAY_INDEX" > metrics.json
outputs: [metrics.json]
