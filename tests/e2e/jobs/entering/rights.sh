# shellcheck shell=bash disable=SC2154
causeway project create other
causeway role create runner --permissions view,submit,logs
start job

# person NAME ROLE PROJECT [OPTION...]: prints a token of a new user.
person() {
  local name=$1 role=$2 project=$3; shift 3
  { causeway user create "$name" --service; causeway role grant "$role" --user "$name" --project "$project"; } >&2
  causeway token create --user "$name" "$@"
}
CAUSEWAY_TOKEN=$(person viewer viewer default) fails 4 lacks causeway exec job -- true
CAUSEWAY_TOKEN=$(person stranger admin other) fails 3 'no task' causeway exec job -- true
CAUSEWAY_TOKEN=$(person ci submitter default --permissions view,submit) fails 4 'may not enter' causeway exec job -- true

ann=$(person ann runner default)
CAUSEWAY_TOKEN=$ann fails 4 'may not enter' causeway exec job -- true
causeway role grant run-exec --user ann --project default
CAUSEWAY_TOKEN=$ann hold job
causeway role revoke run-exec --user ann --project default
ends "$held" 6

# Streams per user are limited, here to 1 % of 512.
bob=$(person bob submitter default)
for _ in 1 2 3 4 5; do CAUSEWAY_TOKEN=$bob hold job; done
CAUSEWAY_TOKEN=$bob fails 6 'open streams' causeway exec job -- true
causeway token revoke "$bob"
ends "$held" 6
grep -q revoked held.log

status() { curl -s --noproxy '*' -o /dev/null -w '%{http_code}' "$@"; }
id=$(causeway status job -o json | field id)
ticket=$(curl -fsS --noproxy '*' -H "Authorization: Bearer $(cat "$NODE0/api.key")" --json '{}' "$URL/v1/tasks/$id/ticket" | field ticket)
prints 200 status -H "Authorization: Bearer $ticket" "$URL/v1/tasks/$id"
prints 403 status -H "Authorization: Bearer $ticket" "$URL/v1/tasks/$id/stream"

# Another site's page has the session's cookie, but not its CSRF token.
code=$(causeway portal --no-open)
curl -fsS --noproxy '*' -c cookies --json "{\"code\": \"${code##*[=#]}\"}" "$URL/v1/sessions:redeem" > /dev/null
csrf=$(curl -fsS --noproxy '*' -b cookies "$URL/v1/whoami" | field csrf_token)
prints 403 status -b cookies "$URL/v1/tasks/$id/stream"
prints 400 status -b cookies "$URL/v1/tasks/$id/stream?csrf_token=$csrf"
