# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

# Until the controller cancels the lost replica's task, an open pool could give that task a second run.
for node in "$NODE0" "$NODE1"; do AT=$node causeway pool cordon main; done
for _ in 1 2 3 4 5 6; do prints 'from one' ask; done
eventually holds "sum(r['number'] <= 3 for r in s['replicas']) == 2"
for node in "$NODE0" "$NODE1"; do AT=$node causeway pool uncordon main; done

eventually holds "len(ready) == 3 and ready[-1]['number'] == 4"
causeway service down smol --yes --wait --timeout "${WAIT_S}s"
open_tasks 0
# The lost replica has no checkpoint, but the time in which it served is charged.
is_charged() {
  causeway receipt list --side buyer -o json |
    python3 -c 'import json, sys; runs = json.load(sys.stdin)["items"]; sys.exit(len(runs) != 4 or not all(run["billed_ms"] for run in runs))'
}
eventually is_charged
