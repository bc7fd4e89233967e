#!/bin/sh
# Returns once every rank of the task has run this as often. The entry server writes the result into a file.
dir=$(dirname "$0")
echo $$ >"$dir/barrier" || exit 1
pause=0.1 checks=0
until [ -e "$dir/passed.$$" ]; do
  sleep "$pause" 2>/dev/null || sleep 1
  checks=$((checks + 1))
  [ "$checks" -lt 20 ] || pause=1
done
error=$(cat "$dir/passed.$$")
rm "$dir/passed.$$"
[ -z "$error" ] || { echo "causeway-barrier: $error" >&2; exit 1; }
