# shellcheck shell=bash
began=$(date +%s%3N)
causeway workspace create lab --in r1 --size 64MiB --memory 256M
causeway exec lab -- sleep 2
kill -KILL "$(field pid < "$NODE1/node.json")"
echo $(($(date +%s%3N) - began)) > ../up_ms
timeout 6 causeway workspace stop lab || true
