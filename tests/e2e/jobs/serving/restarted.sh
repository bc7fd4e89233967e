# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

eventually prints 'from one' ask
# A probe may have failed before its region was connected again.
eventually holds "[r['number'] for r in ready] == [1, 2, 3]"
open_tasks 3
