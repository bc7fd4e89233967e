# shellcheck shell=bash disable=SC2016
run() { causeway run --no-workdir --detach --in r1 "$@"; }
has_state() { [ "$(causeway task status "$1" -o json | field state)" = "$2" ]; }

# The program ends only after its first limit, and only in its first run.
run --name long --time 30s -- sh -c 'sleep 33; until test -e stop; do sleep 0.2; done'
run --name second --after long --time 1s -- sleep 3
eventually has_state long running

# A pool that refuses exec still extends its runs.
AT=$NODE1 causeway pool exec main refuse
for _ in 1 2; do
  [ "$(causeway task extend long --to 10m -o json | field effect)" = same_run ]
done
AT=$NODE1 causeway pool exec main allow
[ "$(causeway task events long | grep -c 'extended the task')" = 1 ]

[ "$(causeway task extend long --by 5m -o json | field max_runtime_s)" = 900 ]
fails 1 'cannot be lowered' causeway task extend long --to 1m

# A task that waits for another one starts with its new limit.
[ "$(causeway task extend second --by 5m -o json | field effect)" = next_run ]

causeway exec long -- touch stop
eventually has_state long succeeded
[ "$(causeway task status long -o json | field runs)" = 1 ]
eventually has_state second succeeded
fails 5 'has ended' causeway task extend long --by 1h
