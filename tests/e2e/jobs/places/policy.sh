# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

refused='the policy of project clinic'
causeway project create clinic
member bea clinic
causeway --project clinic volume create old --size 10MiB --in r2
prints 'volume old' causeway project policy clinic --providers r1 -o json
fails 4 'permission `users`' causeway --api-key-file bea.key project policy clinic --providers all
export CAUSEWAY_PROJECT=clinic

mkdir files; echo text > files/a
causeway data put notes files
fails 1 "$refused" task elsewhere true 'placement: { regions: [r2] }'
fails 1 "$refused" causeway volume create new --size 10MiB --in r2
fails 1 "$refused" causeway data copy notes --to r2
fails 1 "$refused" causeway booking create servers --servers 1 --for 1d --provider r2 --yes

# A workspace goes to a provider, although its default is the node's own region.
causeway workspace create lab --size 64MiB --cpu 0.5 --detach
prints r1 causeway workspace list --columns REGION
causeway workspace stop lab

# Only the buyer and the provider get the task.
task private 'cat notes/a' 'inputs: [data:notes]'
causeway task places private -o json > places.json
grep -q '"region": "r1"' places.json
fails 1 '' grep -E '"region": "r2"|custodian' places.json

# Custodians need not be providers.
causeway project policy clinic --custodians r1,r2
task durable true ''
prints '"durability": "quorum"' causeway task status durable -o json
causeway project policy clinic --remove
