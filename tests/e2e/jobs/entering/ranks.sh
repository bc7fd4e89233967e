# shellcheck shell=bash disable=SC2016
echo '{ name: gang, run: sleep 300, ranks: 2, resources: { cpu: 1, memory: 256 MiB, storage: 64 MiB } }' > gang.yaml
causeway task run gang.yaml
for rank in 0 1; do
  eventually prints "rank $rank" causeway exec gang --rank $rank -- sh -c 'echo rank $CAUSEWAY_RANK$CAUSEWAY_RANK_KEY.'
  prints "rank $((1 - rank))." causeway exec gang --rank $rank -- \
    causeway-ssh "rank$((1 - rank))" 'echo rank $CAUSEWAY_RANK$CAUSEWAY_RANK_KEY.'
done
fails 3 'no rank 2' causeway exec gang --rank 2 -- true

# The workers filter system calls as their node says, also those of commands that enter a run.
fails 1 'not permitted' causeway exec gang -- unshare --user true
fails 1 'not permitted' causeway exec gang -- causeway-ssh rank1 unshare --user true

# Another key does not log in.
port=$(causeway exec gang -- sh -c 'causeway-ssh -G rank1 | sed -n "s/^port //p"')
ssh-keygen -q -t ed25519 -N '' -f key
fails 255 'Permission denied' ssh -F /dev/null -i key -p "$port" -o BatchMode=yes -o StrictHostKeyChecking=no \
  -o UserKnownHostsFile=/dev/null 127.0.0.1 true
