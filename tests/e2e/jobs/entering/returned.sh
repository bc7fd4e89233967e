# shellcheck shell=bash
is_charged_until_the_outage() {
  causeway receipt list --side buyer -o json | python3 -c 'import json, sys
[run] = [it for it in json.load(sys.stdin)["items"] if it.get("kind") != "volume"]
print(run)
sys.exit(run["state"] != "confirmed" or not 0 < run["billed_ms"] <= int(sys.argv[1]))' "$(cat ../up_ms)"
}
eventually is_charged_until_the_outage
