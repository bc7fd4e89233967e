# shellcheck shell=bash disable=SC2016
# The client reaches the origin through a forward proxy, and then nginx with the configuration in docs/operate/install.md.
here=$(dirname "${BASH_SOURCE[0]}")
start job
port=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.pem -subj /CN=node.test \
  -addext 'subjectAltName = DNS:node.test, IP:0.0.0.0' -addext 'basicConstraints = CA:FALSE'
{
  echo "daemon off; master_process off; pid $PWD/nginx.pid; events {} http { access_log off;"
  for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path $PWD/$kind;"; done
  sed -n '/^server {/,/^}/p' "$here/../../../../docs/operate/install.md" | sed -e "s|listen 443|listen 127.0.0.1:$port|" \
    -e "s|/etc/ssl/.*[.]|$PWD/tls.|" -e "s|http://127.0.0.1:7480|$URL|"
  echo '}'
} > nginx.conf
nginx=$("$here/../../../../scripts/nginx.sh")
"$nginx" -e stderr -c "$PWD/nginx.conf" &
python3 "$here/connect_proxy.py" > proxy.log &
eventually test -s proxy.log

unset CAUSEWAY_PROXY https_proxy no_proxy NO_PROXY
HTTPS_PROXY=http://127.0.0.1:$(head -n 1 proxy.log) CAUSEWAY_TOKEN=$(cat "$NODE0/api.key")
export HTTPS_PROXY CAUSEWAY_TOKEN
at() { local host=$1; shift; "$PROGRAM" --addr "https://$host:$port" --ca-file tls.pem "$@"; }
eventually prints /dev/pts/ at node.test exec job --tty -- tty
grep -q "CONNECT node.test:$port" proxy.log
CAUSEWAY_PROXY=$HTTPS_PROXY https_proxy=http://127.0.0.1:1 prints own at node.test exec job -- echo own
fails 42 '' at node.test exec job -- sh -c 'exit 42'
head -c 3000000 /dev/urandom > data
at node.test ssh-config > config
scp -F config data job.causeway:
"$PROGRAM" --addr "https://node.test:$port" --ca-file tls.pem port-forward job ":$(causeway exec job -- cat port)" > forwarded &
eventually test -s forwarded
curl -fsS --noproxy '*' "http://$(cut -d ' ' -f 1 forwarded)/data" | cmp - data

# A node that the proxy refuses is reached directly. 0.0.0.0 leads to loopback, and is not known to.
prints direct at 0.0.0.0 exec job -- echo direct
NO_PROXY=0.0.0.0 prints direct at 0.0.0.0 exec job -- echo direct
[ "$(grep -c 'CONNECT 0.0.0.0' proxy.log)" = 1 ]
port=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
fails 6 'through HTTPS_PROXY' at 0.0.0.0 exec job -- true
causeway cancel job --yes
