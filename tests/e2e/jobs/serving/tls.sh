# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

printf 'name: smol\nrun: exec python3 engine.py\ninputs: [engine.py]\nservice: { replicas: 1 }\n' > smol.yaml
causeway service up smol.yaml --env VERSION=one --wait --timeout "${WAIT_S}s"
url=$(shown "s['url']")
key=$(causeway service key create smol app)
[[ $url == https://* ]]
call() { curl -fsS --noproxy '*' --cacert ../certificate/cert.pem -H "Authorization: Bearer $key" -d '{}' "$@"; }
prints 'from one' call --http1.1 "$url"
prints 'from one' call --http2 "$url"
call "${url/https/http}" && false
true
