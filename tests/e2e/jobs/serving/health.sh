# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

# post PATH BODY
post() { curl -fsS --noproxy '*' -m 100 "$URL/openai/v1/$1" -H "X-Api-Key: $KEY" -d "$2"; }
numbers() { holds "s['state'] == 'ready' and [r['number'] for r in s['replicas']] == $1"; }
SETTINGS='replicas: 2, ready: { unready_after: 2s }'

up one "$SETTINGS"
prints smol-legal post chat/completions '{"model": "smol-legal"}'
fails 22 404 post load_lora_adapter '{"model": "smol"}'

# Each follow-up reaches the only replica that knows its predecessor.
id=$(post responses '{"model": "smol"}' | field id)
for _ in 1 2 3; do id=$(post responses "{\"previous_response_id\": \"$id\"}" | field id); done

# A bad request takes no replica out, and a broken replica fails no request.
for _ in 1 2 3 4 5 6; do fails 22 500 post chat/completions '{"model": "smol", "poison": true}'; done
causeway exec smol-1 -- touch broken
until numbers '[2, 3]'; do
  prints 'from one' ask
  [ $SECONDS -lt "$WAIT_S" ]
done

fails 7 'its requests fail' up failing "$SETTINGS"
prints 'from one' ask
eventually numbers '[2, 3]'
