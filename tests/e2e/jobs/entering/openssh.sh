# shellcheck shell=bash disable=SC2016
start job --env SEED=7
causeway ssh-config > config
host=job.causeway

# A command over ssh has the run's variables.
prints 7 causeway ssh job -- -F /dev/null 'echo $SEED'
fails 42 wrong ssh -F config job.rank0.causeway 'echo wrong >&2; exit 42'
prints /dev/pts/ ssh -F config -tt $host tty
fails 255 'no task' ssh -F config nonesuch.causeway true

mkdir -p tree/深/empty
head -c 9000000 /dev/urandom > tree/深/data
touch -d 2020-01-01 tree/old
chmod 750 tree/old
scp -F config -rp tree $host:copy
scp -F config -rp $host:copy back
diff -r tree back
[ "$(stat -c '%a %Y' back/old)" = "$(stat -c '%a %Y' tree/old)" ]
printf '%s\n' 'mkdir made' 'put tree/old made/one' 'rename made/one made/two' 'ln -s two made/link' 'ls -l made' \
  'get made/link fetched' 'rm made/link' 'rm made/two' 'rmdir made' | sftp -F config -b - $host
test -e fetched
rsync -a -e 'ssh -F config' tree/ $host:synced/
rsync -a -e 'ssh -F config' $host:synced/ resynced/
diff -r tree resynced

# As an editor does it: a script on standard input starts a server that outlives the connection, and SOCKS reaches it.
ssh -F config -T $host bash <<< 'sleep 603 > /dev/null 2>&1 & echo $! > server'
ssh -F config $host 'kill -0 $(cat server)'
socks=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
ssh -F config -T -D "127.0.0.1:$socks" $host bash <<< 'cat port; exec sleep 604' > port 2> refused &
eventually test -s port
through() { env -u no_proxy -u NO_PROXY curl -fsS --socks5-hostname "127.0.0.1:$socks" "$@"; }
through "http://localhost:$(cat port)/copy/%E6%B7%B1/data" | cmp - tree/深/data
# Neither the node's own port nor another address is the run's.
through "$URL/livez" && false
through "http://127.0.0.2:$(cat port)/" && false
kill -0 $!
causeway cancel job --yes
