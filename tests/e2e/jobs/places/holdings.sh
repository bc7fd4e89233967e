# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

causeway project create bank
export CAUSEWAY_PROJECT=bank
mkdir accounts; echo balance > accounts/list
causeway data put accounts accounts
task early 'cat accounts/list > copied; cat copied' 'inputs: [data:accounts]\noutputs: [copied]\nplacement: { regions: [r2] }'

# A policy names the ended task and the cached dataset.
causeway project policy bank --providers r0 -o json > outside.json
grep -q '"task .* in r2"' outside.json
grep -q '"dataset accounts@1 in r2' outside.json

# A cascade removes them there, and keeps them at home.
causeway project policy bank --cascade
eventually prints '"outside": []' causeway project policy bank -o json
causeway result show early -o json > copies.json
grep -q '"r0"' copies.json
fails 1 '' grep '"r2"' copies.json
prints balance causeway task logs early

causeway result delete early --purge --yes
causeway data delete accounts --purge --yes
causeway project policy bank --remove
