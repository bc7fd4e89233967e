# shellcheck shell=bash disable=SC2016
state() { causeway workspace list --columns NAME,STATE | grep -Eq "^$1 +$2"; }
create() { causeway workspace create "$@" --size 64MiB --memory 256M; }
create idle --idle 8s
create busy --idle 8s
causeway exec busy -- sh -c 'nohup sh -c "while :; do :; done" > /dev/null 2>&1 &'
# An open terminal is no activity, and gets the warning.
sleep 600 | causeway exec idle --tty > terminal 2>&1 &

fails 0 'home: 64 MiB in r0, free' create lab --gpus H800:1
# Choosing the place of its home left no other chip on hold.
causeway gpus --columns FREE,TOTAL | awk 'NR == 2 { taken = $2 - $1 } END { exit NR < 2 || taken > 1 }'
# Its own script has no parameters to compare.
[[ $(causeway ps --sort name -o json) != *WORKSPACE_READY_FILE* ]]
fails 5 'already exists' create lab
# A name leads to one thing, and a home goes only with its workspace.
fails 5 'name of a workspace' causeway run --name lab --no-workdir --detach -- true
causeway run --name taken --no-workdir --detach --memory 64M -- sleep 300
fails 5 'has not ended' create taken
causeway cancel taken --yes
fails 5 'has dependants: workspace lab' causeway volume delete lab-home --yes
fails 7 'Nothing is kept' create huge --cpu 64
fails 3 huge-home causeway volume get huge-home
prints 1 causeway exec lab -- sh -c 'echo kept > notes; echo $CAUSEWAY_CHIPS'
fails 1 'pip install' causeway workspace open lab
causeway workspace stop lab
# Connecting does not start it again.
fails 255 'workspace start lab' causeway ssh lab -- -F /dev/null true
fails 5 'not running' causeway workspace open lab
state lab stopped
# A retry would run a copy that the workspace neither shows nor stops.
fails 5 'workspace start lab' causeway task retry lab
causeway workspace start lab --no-gpus
prints 'kept 0' causeway exec lab -- sh -c 'echo $(cat ~/notes) $CAUSEWAY_CHIPS'
fails 5 'has not stopped' causeway workspace update lab --gpus H800:2
causeway workspace update lab --idle never
causeway workspace stop lab
fails 2 nonesuch causeway workspace update lab --gpus nonesuch:1
causeway workspace update lab --gpus H800:2 --env SEED=7
causeway workspace start lab
prints 'kept 2 7' causeway exec lab -- sh -c 'echo $(cat ~/notes) $CAUSEWAY_CHIPS $SEED'
causeway workspace update lab --env SEED=8 --restart
prints 'kept 2 8' causeway exec lab -- sh -c 'echo $(cat ~/notes) $CAUSEWAY_CHIPS $SEED'
causeway workspace delete lab --yes
fails 3 lab-home causeway volume get lab-home

eventually state idle stopped
grep -q 'workspace idle is idle, and stops in 4s' terminal
prints 'it was idle' causeway workspace list
fails 5 'has stopped (it was idle)' causeway exec idle -- true
state busy running
causeway workspace delete busy --yes
causeway workspace delete idle --yes
