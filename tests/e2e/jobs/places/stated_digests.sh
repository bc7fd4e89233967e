# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/uploads.sh"

eventually causeway member policy --notice-period 14d
eventually api takes-list-names
random real 9
random junk 9

forged=$(api upload junk "$(sha real)")
if task lied true "inputs: [{ path: in, digest: '$forged' }]"; then exit 1; fi
prints "has the SHA-256 $(sha junk), but its upload stated $(sha real)" causeway task status lied -o json

task honest true 'inputs: [real]'
