# shellcheck shell=bash
"${PYTHON:-python3}" -B "$(dirname "${BASH_SOURCE[0]}")/$SCENARIO.py"
