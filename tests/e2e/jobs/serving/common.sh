# shellcheck shell=bash
# What the scenarios of services share.
cp "$(dirname "${BASH_SOURCE[0]}")/engine.py" .
KEY=$(cat "$NODE0/api.key")

# up VERSION SETTINGS [FIELD]: creates or updates the service `smol`, and waits for it.
up() {
  printf 'name: smol\nrun: exec python3 engine.py\ninputs: [engine.py]\nservice: { model: smol, %s }\n%s\n' "$2" "${3:-}" > smol.yaml
  causeway service up smol.yaml --env "VERSION=$1" --wait --timeout "${WAIT_S}s"
}

# ask [DELAY]: prints the model's response.
ask() {
  curl -fsS --noproxy '*' -m 100 "$URL/openai/v1/chat/completions" -H "Authorization: Bearer $KEY" -H 'X-Project: default' \
    -H 'Content-Type: application/json' \
    -d "{\"model\": \"smol\", \"messages\": [{\"role\": \"user\", \"content\": \"$RANDOM\"}], \"delay\": ${1:-0}}" || return
  echo
}

# shown EXPRESSION: evaluates Python over the service `s` and its ready replicas `ready`.
shown() {
  causeway service status smol -o json | python3 -c "import json, sys
s = json.load(sys.stdin); ready = [r for r in s['replicas'] if r['state'] == 'ready']; print($1)"
}
holds() { [ "$(shown "$1")" = True ]; }
open_tasks() { [ "$(causeway task list --state open -o name | wc -l)" = "$1" ]; }
