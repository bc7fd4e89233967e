# shellcheck shell=bash disable=SC2016
mkdir code rows
echo sent > code/train.py
echo row > rows/0
causeway data put corpus rows
causeway workspace create lab --in r1 --size 16MiB --memory 256M --storage 16M --time 1h --workdir code --input data:corpus
prints 'sent row' causeway exec lab -- sh -c 'echo $(cat train.py corpus/0); echo edited > train.py'
causeway workspace stop lab
causeway workspace update lab --time 30s
causeway workspace start lab
prints 'edited row' causeway exec lab -- sh -c 'echo $(cat train.py corpus/0)'

# The terminal is warned, and outlives the first limit once that is raised.
began=$SECONDS
sleep 600 | causeway exec lab --tty -- sleep 600 > terminal 2>&1 &
terminal=$!
eventually grep -q 'stops at its time limit' terminal
causeway workspace extend lab --by 1h
prints 'raised the run' causeway task events lab

# A repeated request adds no time.
for _ in 1 2; do
  curl -fsS --noproxy '*' -H "Authorization: Bearer $(cat "$NODE0/api.key")" -H 'Idempotency-Key: once' \
    -H 'Content-Type: application/json' -d '{"by_s": 36000}' "${URL%/}/v1/workspaces/lab/extend" > extended
done
[ "$(field time_left_s < extended)" -lt 72000 ]

# A full folder refuses writes until files are deleted.
writes() { causeway exec lab -- sh -c 'echo more > more'; }
refuses() { ! writes; }
for file in large /tmp/large; do
  causeway exec lab -- sh -c "head -c 40M /dev/zero > $file" || true
  eventually refuses
  causeway exec lab -- rm "$file"
  eventually writes
done
grep -q 'the volume at home (16 MiB) is full' terminal
grep -q 'the scratch storage with /tmp .* is full' terminal

sleep $((began + 36 > SECONDS ? began + 36 - SECONDS : 0))
kill -0 $terminal
causeway workspace delete lab --yes
