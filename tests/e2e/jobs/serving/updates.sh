# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

up one 'replicas: 1'
prints 'from one' ask
prints 'engine one' causeway service logs smol
fails 2 'causeway service up' causeway task run smol.yaml
fails 5 'no earlier version' causeway service rollback smol
fails 1 'must stay in FR, so it cannot be in r0' up one 'replicas: 1' 'placement: { residency: [FR] }'
# Settings alone make no new version.
up one 'replicas: 1, concurrency: 8'
holds "s['version'] == 1 and s['spec']['concurrency'] == 8"

# No request fails during an update, not even one that outlasts its replica's turn.
(set +x; while [ ! -e enough ]; do ask 0.5 || exit 1; done > answers) &
steady=$!
ask 10 > long &
long=$!
eventually holds "s['in_flight'] == 2"
up two 'replicas: 1'
wait $long
grep 'from one' long

fails 7 'version 3 of smol was given up' up broken 'replicas: 1'
prints 'engine broken' causeway service logs smol --failed
holds "s['version'] == 2 and s['state'] == 'ready'"
touch enough
wait $steady
grep -q 'from two' answers

causeway service rollback smol --wait
prints 'from one' ask

# It scales to zero, and a request waits for the next replica.
up one 'replicas: 0..2, scale_down_after: 2s'
eventually open_tasks 0
prints 'from one' ask

causeway project create team
sed 's/replicas: 0..2/replicas: 0/' smol.yaml | causeway --project team service up -
fails 5 'has dependants: service' causeway project remove team --yes

causeway service scale smol 0
fails 22 503 ask
causeway service scale smol 2 --wait
prints smol causeway service list
causeway service down smol --yes --wait
open_tasks 0
fails 3 'service "smol"' causeway service status smol
