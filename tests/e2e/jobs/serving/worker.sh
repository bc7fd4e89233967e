# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

# The replacement has the last quarter of this time to start and settle, which is slow on a busy machine.
up one 'replicas: 1' $'max_runtime: 60s\ngrace_period: 1s\nresources: { cpu: 0.25, memory: 128MiB, storage: 64MiB }'

# It settles only once it has served a request, so the requests must not wait for the polls.
(while [ ! -e replaced ]; do prints 'from one' ask 0.5 || exit 1; done) &
asking=$!
until holds "[r['number'] for r in s['replicas']] == [2]"; do
  sleep 2
  [ $SECONDS -lt "$WAIT_S" ]
done
touch replaced
ends $asking 0

prints 'from one' ask
[ "$(causeway task status smol-1 -o json | field state)" = cancelled ]
