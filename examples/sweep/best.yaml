# Starts when the sweep has succeeded, with each element's output in runs/INDEX/.
name: best
inputs: [best.py, { path: runs, from: "task:sweep/metrics.json" }]
run: python3 best.py runs/*/metrics.json
