# shellcheck shell=bash
# What all scenarios share. PROGRAM is the causeway program, NODE0 and so on are data folders, and URL is NODE0's.
set -euxo pipefail
trap 'set +x; jobs -p | xargs -r kill 2>/dev/null || true' EXIT
unset CAUSEWAY_ADDR CAUSEWAY_TOKEN CAUSEWAY_CONTEXT
export XDG_CONFIG_HOME=$PWD XDG_STATE_HOME=$PWD PATH=$PWD/bin:$PATH
mkdir bin
# shellcheck disable=SC2016
printf '#!/bin/sh\nexec "$PROGRAM" --data-dir "${AT:-$NODE0}" "$@"\n' > bin/causeway
chmod +x bin/causeway

# Seconds that any wait may take, as `WAIT_TIMEOUT` in the tests' library. Only a hang reaches it.
WAIT_S=180

# eventually COMMAND...: repeats the command until it succeeds, with pauses that grow from 0.1 to 0.5 s.
eventually() {
  local deadline=$((SECONDS + WAIT_S)) tenths=0
  until "$@"; do
    [ $SECONDS -lt $deadline ] || return 1
    tenths=$((tenths < 5 ? tenths + 1 : 5))
    sleep "0.$tenths"
  done
}

# prints TEXT COMMAND...: the command succeeds, and its output contains the text.
prints() {
  local text=$1 output; shift
  output=$("$@") && [[ $output == *"$text"* ]]
}

# fails CODE TEXT COMMAND...: the command exits with the code, and its output or error contains the text.
fails() {
  local wanted=$1 text=$2 code=0 output; shift 2
  output=$("$@" 2>&1) || code=$?
  [[ $code == "$wanted" && $output == *"$text"* ]]
}

# ends PID CODE: the background command ends with the code.
ends() {
  local code=0
  wait "$1" || code=$?
  [ "$code" = "$2" ]
}

field() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }

# start NAME [OPTION...]: starts a task that serves its folder over HTTP, on the port that is in its file `port`.
start() {
  local name=$1 server; shift
  server='import http.server as h, pathlib
server = h.ThreadingHTTPServer(("127.0.0.1", 0), h.SimpleHTTPRequestHandler)
pathlib.Path("port").write_text(str(server.server_port)); server.serve_forever()'
  causeway run --name "$name" --no-workdir --detach --max-runtime 5m "$@" -- python3 -c "$server"
  causeway exec "$name" -- sh -c 'until test -s port; do sleep 0.1; done'
}

# hold TASK: opens a session in the background, whose process id is then in `held`.
hold() {
  rm -f held.log
  causeway exec "$1" -- sh -c 'echo held; exec sleep 600' > held.log 2>&1 &
  # shellcheck disable=SC2034
  held=$!
  eventually grep -qs held held.log
}
