# shellcheck shell=bash disable=SC2016,SC2094,SC2154
printf hush | causeway secret set WORD
start job --in r1 --env SEED=7 --secret WORD
id=$(causeway status job -o json | field id)

# The command has the run's user, folder, variables, sandbox and limits.
prints '7 hush' causeway exec job -- sh -c 'echo $SEED $WORD; test -e port'
causeway exec job -- sh -ec 'main=$(grep -ls "http[.]server" /proc/[0-9]*/cmdline | head -n 1); main=${main%/cmdline}
  for part in cgroup limits mountinfo; do cmp $main/$part /proc/self/$part; done
  rights() { grep -E "^(Uid|Gid|CapEff|NoNewPrivs)" $1/status; }
  [ "$(rights $main)" = "$(rights /proc/self)" ]; kill -0 ${main#/proc/}'
fails 1 api.key causeway exec job -- cat "$NODE1/api.key"
fails 42 wrong causeway exec job -- sh -c 'echo wrong >&2; exit 42'
fails 137 '' causeway exec job -- sh -c 'kill -9 $$'
fails 127 'cannot start nonesuch' causeway exec job -- nonesuch
fails 3 'no rank 1' causeway exec job --rank 1 -- true
head -c 9000000 /dev/urandom > data
causeway exec job -- tee data < data | cmp - data
prints '24 80' causeway exec job --tty -- sh -c 'stty size < /dev/tty'
prints /dev/pts/ causeway exec -it job sh -c tty
fails 1 'not a tty' causeway exec job -- tty
# A command that reads none of its input still delivers its output.
prints early causeway exec job -- echo early < /dev/zero

# A disconnect hangs up on the command, but not on what it has detached.
causeway exec job -- sh -c 'nohup sleep 601 > /dev/null 2>&1 & echo $! > kept'
causeway exec job -- sh -c 'trap "touch hung; exit" HUP; echo ready; sleep 602 & wait' > ready &
eventually grep -q ready ready
kill -9 $!
eventually causeway exec job -- test -e hung
causeway exec job -- sh -c 'kill -0 $(cat kept)'

# A forwarded port reaches the run's listener, and not that of another program on the provider's machine.
python3 -c 'import socket
other = socket.create_server(("127.0.0.1", 0)); print(other.getsockname()[1], flush=True)
other.accept(); print("reached", flush=True)' > other &
eventually test -s other
port=$(causeway exec job -- cat port)
causeway port-forward job ":$port" ":$(cat other)" > forwarded 2> refused &
eventually grep -q "port $(cat other)" forwarded
{ read -r own _; read -r foreign _; } < forwarded
curl -fsS --noproxy '*' "http://$own/data" | cmp - data
curl -fsS --noproxy '*' "http://$foreign/" && false
eventually grep -q 'no process of the run listens' refused
[ "$(wc -l < other)" = 1 ]

# Files are only ever downloads.
get() { curl -fsS --noproxy '*' -H "Authorization: Bearer $(cat "$NODE0/api.key")" "$@"; }
prints '"name":"data","is_folder":false,"size_bytes":9000000' get "$URL/v1/tasks/job/folder"
get -D headers "$URL/v1/tasks/job/file?path=data" | cmp - data
grep -qi '^content-disposition: attachment' headers
fails 22 404 get "$URL/v1/tasks/job/file?path=/proc/self/environ"

# Both ends keep a record, and neither a custodian nor the provider can enter.
prints '"target": "exec"' causeway audit list --all -o json
AT=$NODE1 eventually prints '"principal": "user@r0"' causeway audit list --all -o json
for AT in "$NODE1" "$NODE2"; do
  AT=$AT eventually fails 4 'only at its origin, r0' causeway exec "$id" -- true
done
unset AT

# A pool can refuse, which also closes what is open.
hold job
AT=$NODE1 causeway pool exec main refuse
ends "$held" 6
fails 4 'pool main of r1 does not allow' causeway exec job -- true
AT=$NODE1 causeway pool exec main allow

hold job
causeway cancel job --yes --wait || true
wait "$held" && false
fails 5 'has ended' causeway exec job -- true
