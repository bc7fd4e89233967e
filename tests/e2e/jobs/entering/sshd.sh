# shellcheck shell=bash disable=SC2016,SC2029
# Tries the same habits on a run and on OpenSSH's server, which speaks on a pipe and has a user table of its own.
mkdir home
mkfifo silence
ssh-keygen -q -t ed25519 -N '' -f key
printf '%s\n' "tester:*:0:0::$PWD/home:/bin/bash" 'sshd:*:65534:65534::/run/sshd:/bin/false' > passwd
printf '%s\n' "HostKey $PWD/key" "AuthorizedKeysFile $PWD/key.pub" 'StrictModes no' 'Subsystem sftp internal-sftp' > sshd_config
cat > bin/real-sshd <<END
#!/bin/sh
export LD_LIBRARY_PATH=$SSHD_ROOT/usr/lib/$(uname -m)-linux-gnu
exec unshare --mount sh -ec 'mount --bind $PWD/passwd /etc/passwd; mount -t tmpfs tmpfs /run; mkdir -m 755 /run/sshd
  exec $SSHD_ROOT/usr/sbin/sshd -i -f $PWD/sshd_config'
END
chmod +x bin/real-sshd

start job
causeway ssh-config > config
printf '%s\n' 'Host real' 'ProxyCommand real-sshd' 'User tester' "IdentityFile $PWD/key" 'StrictHostKeyChecking no' \
  'UserKnownHostsFile /dev/null' 'LogLevel ERROR' >> config

mkdir gbk
printf 1 > gbk/$'\xca\xfd\xbe\xdd.txt'
printf 2 > gbk/$'\xb2\xe2\xca\xd4.txt'
free_port() { python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'; }
served=$(free_port)
python3 -m http.server --bind 127.0.0.1 "$served" > /dev/null 2>&1 &
eventually curl -fsS --noproxy '*' -o /dev/null "http://127.0.0.1:$served/key.pub"

cat > library.py <<'END'
import paramiko, sys
client = paramiko.SSHClient()
client.set_missing_host_key_policy(paramiko.AutoAddPolicy())
proxy = paramiko.ProxyCommand(paramiko.SSHConfig.from_path("config").lookup(sys.argv[1])["proxycommand"].replace("%n", sys.argv[1]))
client.connect(sys.argv[1], username="tester", key_filename="key", sock=proxy, allow_agent=False, banner_timeout=60)
output = client.exec_command("echo library; exit 3")[1]
print(output.read(), output.channel.recv_exit_status())
files = client.open_sftp()
files.put("key.pub", "draft")
files.posix_rename("draft", "final")
print(files.open("final").read())
END

habits() {
  local host=$1 port
  on() { ssh -F config "$host" "$@"; }
  on 'echo "export FROM_RC=rc" > ~/.bashrc; echo "export FROM_PROFILE=profile" > ~/.bash_profile'
  on 'echo command: $FROM_RC ${FROM_PROFILE-}'
  on -T <<< 'echo script: $FROM_PROFILE' | grep -a script:
  on -tt <<< 'shopt -q login_shell && echo login=$FROM_PROFILE; exit' | grep -ao 'login=[a-z]\+'
  on 'exec > >(sleep 1; cat); echo late'
  on 'kill -9 $$' || echo "killed: $?"
  script -qc "stty iutf8 erase ^H -ixon; ssh -F config -t $host stty -a" /dev/null <> silence \
    | grep -aoE -- ' erase = [^;]+|-?\<(iutf8|ixon)\>'

  port=$(free_port)
  ssh -F config -R "$port:127.0.0.1:$served" "$host" "curl -fsS --noproxy '*' http://localhost:$port/key.pub"

  scp -F config -rq gbk "$host:"
  scp -F config -rq "$host:gbk" "gbk.$host"
  diff -r gbk "gbk.$host"
  on cat gbk/$'\xca\xfd\xbe\xdd.txt'
  /usr/bin/python3 library.py "$host"
}
habits real > expected
habits job.causeway > found
diff expected found
[ "$(wc -l < found)" = 11 ]

# OpenSSH's client hides this failure at the log level of `ssh-config`.
fails 0 'forwarding failed' ssh -F config -R "$served:127.0.0.1:$served" job.causeway true
