# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

refused='the policy of project clinic'
causeway project create clinic
member bea clinic
causeway --project clinic volume create old --size 10MiB --in r2

# A cascade waits for a run that cannot save its work, and stops the other tasks that could leave it.
export CAUSEWAY_PROJECT=clinic
is() { prints "$2" causeway task status "$1" --columns STATE; }
begin() {
  printf 'name: %s\nrun: %s\nresources: { cpu: 0.1 }\n%b\n' "$1" "$2" "$3" > "$1.yaml"
  causeway task run "$1.yaml"
  eventually prints begun causeway task logs "$1"
  eventually is "$1" running
}
idle='echo begun; exec sleep 600'
begin inside "$idle" 'placement: { regions: [r1] }\ndurability: local'
begin unsaved "$idle" 'placement: { regions: [r2] }'
begin saving "cat state/a && exit; mkdir -p state; echo kept > state/a; $idle" 'checkpoint: { path: state }'
prints '"task ' causeway project policy clinic --providers r1 -o json
fails 5 'cannot save their work' causeway project policy clinic --cascade
is saving running
causeway cancel unsaved --yes
prints 'volume old' causeway project policy clinic --cascade -o json
fails 4 'permission `users`' causeway --api-key-file bea.key project policy clinic --providers all
eventually is saving cancelled
is inside running
causeway cancel inside --yes
causeway task retry saving
eventually prints kept causeway task logs saving
fails 1 '' prints '"region": "r2"' causeway task places saving -o json
fails 1 "$refused" causeway volume resize old --size 20MiB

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
