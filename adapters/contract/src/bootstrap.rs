//! Lets a job download `causeway-runner` from the runner gateway, on platforms where it is not installed.

/// The gateway's path for the runner. The machine type, as `uname -m` prints it, follows.
pub const RUNNER_PATH: &str = "/runner/";

/// The request header with the run's name, against which the gateway checks the bearer token.
pub const RUN_HEADER: &str = "causeway-run";

/// The token and the proxy's password stay off command lines, which other users of a machine can read. BusyBox's wget
/// is not used, because it does not verify certificates.
const FETCH_RUNNER: &str = r#"causeway_fetch_runner() (
  set +e -f
  umask 077
  fail() { echo "cannot download causeway-runner from $CAUSEWAY_DESK_URL: $1" >&2; exit 1; }
  dir=$(mktemp -d "$1.XXXXXX") || fail "cannot write $1"
  trap 'rm -rf "$dir"' EXIT
  ca=${CAUSEWAY_DESK_CA:+$dir/ca.pem}
  [ -z "$ca" ] || printf '%s\n' "$CAUSEWAY_DESK_CA" >"$ca"
  unset http_proxy https_proxy HTTPS_PROXY all_proxy ALL_PROXY no_proxy NO_PROXY
  [ -z "${CAUSEWAY_PROXY:-}" ] || export http_proxy="$CAUSEWAY_PROXY" https_proxy="$CAUSEWAY_PROXY"
  if command -v curl >/dev/null; then
    line='header = "%s"\n'
    get() {
      status=$(curl -q -gsSp -K "$dir/headers" ${ca:+--cacert "$ca"} --connect-timeout 15 -y 60 -Y 1 \
        -w '%{http_code}' -o "$dir/file" "$url") || status=
    }
  elif wget --version 2>/dev/null | grep -q 'GNU Wget'; then
    line='header = %s\n'
    get() {
      WGETRC=$dir/headers wget -nv -t 1 -T 30 --check-certificate --content-on-error ${ca:+--ca-certificate "$ca"} \
        -O "$dir/file" "$url" 2>"$dir/log"
      case $? in 0) status=200 ;; 8) status=refused ;; *) status=; cat "$dir/log" >&2 ;; esac
    }
  else
    fail "neither curl nor GNU wget is installed"
  fi
  printf "$line" "Authorization: Bearer $CAUSEWAY_DESK_TOKEN" "causeway-run: $CAUSEWAY_RUN" >"$dir/headers"
  for pause in 0 1 3 9; do
    sleep $pause
    for gateway in "$CAUSEWAY_DESK_URL" ${CAUSEWAY_DESK_OTHER_URLS:-}; do
      url=${gateway%/}/runner/$(uname -m)
      get
      [ -z "$status" ] || break 2
    done
  done
  [ -n "$status" ] || fail "no secure connection; check this machine's route to the gateway, or its proxy"
  [ "$status" = 200 ] || fail "$(head -c 500 "$dir/file") ($status)"
  chmod 755 "$dir/file" && mv -f "$dir/file" "$1"
)
"#;

/// POSIX shell code that defines `causeway_fetch_runner FILE`. The function needs `curl` or GNU `wget`, and the ticket's
/// variables; it uses the proxy in [`PROXY_VARIABLE`](crate::ticket::PROXY_VARIABLE) and no other. It saves the runner
/// as the executable `FILE`, atomically, or prints the cause and fails.
pub fn fetch_runner_function() -> String {
    FETCH_RUNNER.to_owned()
}
