# shellcheck shell=bash source-path=SCRIPTDIR
# What the scenarios with list names share.
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

python=$(cd "$REPOSITORY" && scripts/python.sh)/python
API_KEY=$(cat "$NODE0/api.key")
export API_KEY
api() { PYTHONPATH=$REPOSITORY/sdk/python/src "$python" -B "$REPOSITORY/tests/e2e/jobs/places/list_names.py" "$@"; }
random() { head -c $(($2 << 20)) /dev/urandom > "$1"; }
sha() { echo "sha256:$(sha256sum < "$1" | cut -c1-64)"; }
