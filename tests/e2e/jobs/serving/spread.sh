# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

up one 'replicas: 3'
holds "len({r['region'] for r in ready}) == 3"
