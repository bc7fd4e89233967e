#!/usr/bin/env python3
"""Usage: summary.py FOLDER EXIT_CODE   Ends CI's output: the stages' times, the totals, and then each failure.

FOLDER has the logs of `stage.py`, and the errors of make itself in `make.errors`.
"""

import re
import sys
from collections import Counter
from pathlib import Path

# The closing lines of cargo test, nextest and Playwright.
TOTALS = re.compile(r"^(?:test result:| +Summary \[| +\d+ (?:passed|failed|skipped)(?: \(|$)).*", re.MULTILINE)
OUTCOMES = {"passed": "passed", "failed": "failed", "timed out": "failed", "skipped": "skipped", "ignored": "skipped"}
# Where nextest and Playwright begin to print their failures.
FAILURES = re.compile(r"^ +(Summary \[|1\) )", re.MULTILINE)
FAILED_TEST = re.compile(r"^ +(?:FAIL|TIMEOUT|SIG[A-Z]+) \[.*", re.MULTILINE)
PASSED_TEST = re.compile(r"^( +PASS \[ *([\d.]+)s.*)", re.MULTILINE)
TAIL_LINES = 120


def totals(output: str) -> Counter[str]:
    counts: Counter[str] = Counter()
    for line in TOTALS.findall(output):
        for number, outcome in re.findall(rf"(\d+) ({'|'.join(OUTCOMES)})", line):
            counts[OUTCOMES[outcome]] += int(number)
    return counts


def failure(output: str) -> str:
    start = FAILURES.search(output)
    lines = output[start.start() :].splitlines() if start else output.splitlines()[-TAIL_LINES:]
    return "\n".join(lines + sorted(set(FAILED_TEST.findall(output))))


def main() -> None:
    folder = Path(sys.argv[1])
    has_failed = sys.argv[2] != "0"
    paths = sorted(folder.iterdir(), key=lambda path: path.stat().st_mtime)
    logs = {path: path.read_text(errors="replace") for path in paths}
    output = "\n".join(logs.values())

    slowest = sorted(PASSED_TEST.findall(output), key=lambda found: float(found[1]))[-10:]
    print("The slowest tests:", *(line for line, _ in slowest), sep="\n")
    print(*re.findall(r"^(?:time:|left behind by|deny:) .*", output, re.MULTILINE), sep="\n")

    counts = totals(output)
    print(f"{counts['passed']} passed, {max(counts['failed'], int(has_failed))} failed, {counts['skipped']} skipped")

    if has_failed:
        failed = [path for path in paths if path.suffix == ".failed"] or [folder / "make.errors"]
        for path in failed:
            print(f"\nFAILED: {path.stem}\n{failure(logs[path])}")


if __name__ == "__main__":
    main()
