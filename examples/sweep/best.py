"""Prints the learning rate with the lowest loss: best.py METRICS..."""

import json
import sys
from pathlib import Path

runs: list[dict[str, float]] = [json.loads(Path(name).read_text()) for name in sys.argv[1:]]
print(f"best of {len(runs)}: rate {min(runs, key=lambda run: run['loss'])['rate']}")
