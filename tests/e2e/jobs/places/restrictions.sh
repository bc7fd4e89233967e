# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

away='placement: { regions: [r1] }'
bound='must stay in CN-BJ'
mkdir export; echo RECORD > export/r
causeway data put records export --residency CN-BJ
causeway volume create work --size 10MiB
causeway volume create far --size 10MiB --in r1
task prep 'cp records/r out; cp out work/' 'inputs: [data:records]\noutputs: [out]\nvolumes: ["work:work"]'

# Each copy is bound, however it is named.
fails 2 "$bound" task direct 'cat out' "inputs: [task:prep/out]\n$away"
fails 2 "$bound" task sweep 'cat out' "inputs: [task:prep/out]\narray: 0-1\n$away"
fails 2 "$bound" task again 'cat r' "inputs: [{ path: r, from: export/r }]\n$away"
fails 2 "$bound" task spill true 'inputs: [data:records]\nvolumes: ["far:far"]'
printf 'name: lookup\nrun: sleep 60\nservice: { replicas: 1 }\ninputs: [data:records]\n%s\n' "$away" > lookup.yaml
fails 2 "$bound" causeway service up lookup.yaml
task second 'cp work/out .' 'outputs: [out]\nvolumes: ["work:work"]'
task third 'cp in copy' 'inputs: [{ path: in, from: task:second/out }]\noutputs: [copy]'
prints "$bound" causeway data restrictions task:third
prints '"CN-BJ"' causeway task places third -o json
causeway data put result task:third/copy --unrestricted
fails 1 "$bound" causeway data copy result --to r1
causeway volume snapshot work
fails 1 "$bound" causeway data copy volume.work --to r1
fails 1 "$bound" causeway volume move work --in r1 --yes

# A submitter lifts nothing.
member ada default
ada() { causeway --api-key-file ada.key "$@"; }
fails 4 'may not declassify' ada data put records export --unrestricted
fails 4 'may not declassify' ada data declassify task:third --reason reviewed
causeway role grant declassifier --user ada --project default
prints 'has no restrictions' ada data declassify task:third --reason reviewed
prints declassified_from causeway audit list --principal ada --outcome ok -o json
task free 'cat copy' "inputs: [task:third/copy]\n$away"
prints RECORD causeway task logs free

# A read at a custodian is in the origin's log.
id=$(causeway task status free -o json | field id)
AT=$NODE2 eventually prints private causeway show "$id"
eventually prints '"read_in": "r2"' causeway audit list --principal operator@r2 -o json
