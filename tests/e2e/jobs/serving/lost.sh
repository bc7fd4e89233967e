# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

for _ in 1 2 3 4 5 6; do prints 'from one' ask; done
eventually holds "len(ready) == 3 and ready[-1]['number'] == 4"
causeway service down smol --yes --wait --timeout 120s
open_tasks 0
