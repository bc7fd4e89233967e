# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

# served URL FOLDER TASK: all that a node's API returns about a task.
served() {
  local route
  for route in tasks tasks:table "tasks/$3"{,/document,/events,/logs,/artifacts,/explain,/places,/row}; do
    api "$route" "$1" "$2" || true
  done
}
has_record() { api "tasks/$3" "$1" "$2" > /dev/null 2>&1; }
is_at_both() { has_record "$URL1" "$NODE1" "$1" && has_record "$URL2" "$NODE2" "$1"; }

# Neither custodian has the record, lists it, or returns any of its texts.
is_gone() {
  { served "$URL1" "$NODE1" "$1"; served "$URL2" "$NODE2" "$1"; } > abroad.txt
  ! has_record "$URL1" "$NODE1" "$1" && ! has_record "$URL2" "$NODE2" "$1" && ! grep -q -e mark- -e "\"id\":\"$1\"" abroad.txt
}

# r1 runs the tasks, and both r1 and r2 are their custodians.
declare -A ids
for name in purged deleted; do
  echo "mark-$name-input" > input
  fields="env: { NOTE: mark-$name-variable }\ninputs: [{ path: mark-$name-path, from: input }]\nplacement: { regions: [r1] }"
  ids[$name]=$(task "mark-$name" "cat mark-$name-path" "$fields" -o json | field id)
  eventually is_at_both "${ids[$name]}"
done

causeway result delete "${ids[deleted]}" --inputs --yes
causeway result delete "${ids[purged]}" --inputs --purge --yes
eventually is_gone "${ids[purged]}"

# The origin keeps its record. Without a purge the custodians do too, until one is asked for.
prints mark-purged causeway task status "${ids[purged]}"
is_at_both "${ids[deleted]}"
causeway result delete "${ids[deleted]}" --purge --yes
eventually is_gone "${ids[deleted]}"
is_gone "${ids[purged]}"
