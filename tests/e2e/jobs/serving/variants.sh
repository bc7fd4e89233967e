# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

FIELDS='resources: { gpus: "H800:1", cpu: 1, memory: 256MiB }
variants: [{ name: npu, resources: { chips: "910B3:1", cpu: 1, memory: 256MiB }, run: "VERSION=npu exec python3 engine.py" }]'
up gpu 'replicas: 2, scale_down_after: 2s' "$FIELDS"
in_regions() { holds "sorted(r['region'] for r in ready) == $1 and len(s['replicas']) == 2"; }
in_regions "['r0', 'r1']"
eventually prints 'from gpu' ask

# A distant replica gets a request only while the near one is busy.
ask_twice() { ask 1 & ask 1; wait $!; }
eventually prints 'from npu' ask_twice

AT=$NODE1 causeway pool cordon main
causeway cancel "$(shown "[r['task'] for r in ready if r['region'] == 'r1'][0]")" --yes
eventually holds "[r['region'] for r in ready] == ['r0', 'r0']"
AT=$NODE1 causeway pool uncordon main
eventually in_regions "['r0', 'r1']"
eventually prints 'from npu' ask_twice
