# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

# served URL FOLDER TASK: all that a node's API returns about a task.
served() {
  local route
  for route in tasks tasks:table "tasks/$3"{,/document,/events,/logs,/artifacts,/explain,/places,/row}; do
    api "$route" "$1" "$2" || true
  done
}
is_abroad() { served "$URL1" "$NODE1" "$2" > r1.txt; served "$URL2" "$NODE2" "$2" > r2.txt; grep -q "$1" r1.txt r2.txt; }
is_at_both() { is_abroad "$@" && grep -q "$1" r1.txt && grep -q "$1" r2.txt; }
is_gone() { ! is_abroad "$@"; }

# r1 runs the tasks, and both r1 and r2 are their custodians.
declare -A ids
for name in purged deleted; do
  echo "mark-$name-input" > input
  fields="env: { NOTE: mark-$name-variable }\ninputs: [{ path: mark-$name-path, from: input }]\nplacement: { regions: [r1] }"
  ids[$name]=$(task "mark-$name" "cat mark-$name-path" "$fields" -o json | field id)
  eventually is_at_both "mark-$name" "${ids[$name]}"
done

causeway result delete "${ids[deleted]}" --inputs --yes
causeway result delete "${ids[purged]}" --inputs --purge --yes
eventually is_gone mark-purged "${ids[purged]}"

# The origin keeps its record. Without a purge the custodians do too, until one is asked for.
prints mark-purged causeway task status "${ids[purged]}"
is_at_both mark-deleted "${ids[deleted]}"
causeway result delete "${ids[deleted]}" --purge --yes
eventually is_gone mark-deleted "${ids[deleted]}"
is_gone mark-purged "${ids[purged]}"
