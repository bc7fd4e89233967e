"""Fits y = 3x by gradient descent with the learning rate 2^-INDEX: fit.py INDEX."""

import json
import sys

rate: float = 2.0 ** -int(sys.argv[1])
points = [(x, 3.0 * x) for x in range(-3, 4)]
slope = 0.0
for _ in range(10):
    slope -= rate * sum(2 * x * (slope * x - y) for x, y in points) / len(points)
print(json.dumps({"rate": rate, "loss": sum((slope * x - y) ** 2 for x, y in points)}))
