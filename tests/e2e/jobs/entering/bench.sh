# shellcheck shell=bash
start job --in r1 --memory 1G
causeway ssh-config > config
python3 "$(dirname "${BASH_SOURCE[0]}")/measure.py" "$RTT_MS" > result
