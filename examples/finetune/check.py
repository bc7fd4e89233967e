"""Checks downloaded results: check.py FOLDER. The run must have resumed, and the model must complete every fact."""

import json
import sys
from pathlib import Path

from transformers import pipeline


def main() -> None:
    results = Path(sys.argv[1])
    metrics = json.loads((results / "metrics.json").read_text())
    losses: list[float] = metrics["losses"]
    print(f"resumed after step {metrics['resumed_after']} of {len(losses)}; loss {losses[0]:.2f} -> {losses[-1]:.2f}")
    if not 0 < metrics["resumed_after"] < len(losses):
        sys.exit("the last run did not resume midway")
    generate = pipeline("text-generation", model=str(results / "tuned"))
    for fact in Path(__file__).with_name("facts.txt").read_text().splitlines():
        prompt = " ".join(fact.split()[:2])
        text: str = generate(prompt, do_sample=False, max_new_tokens=12)[0]["generated_text"]
        if not text.startswith(fact):
            sys.exit(f"expected {fact!r}, got {text!r}")
        print(f"{prompt!r} -> {fact!r}")


if __name__ == "__main__":
    main()
