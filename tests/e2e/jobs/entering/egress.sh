# shellcheck shell=bash disable=SC2016
# A MiB of egress costs 1 CNY, and nothing else has a price.
cat > tariff.toml <<'END'
name = "egress"
pool = "main"
currency = "CNY"
first_day = 2020-01-01
price = { cpu_core_hour = 0, memory_gib_hour = 0, chip_hour = 0, egress_gib = 1024 }
END
AT=$NODE1 causeway tariff set tariff.toml
charged() {
  causeway receipt list --task "$1" -o json | python3 -c 'import json, sys
[receipt] = json.load(sys.stdin)["items"]
print(receipt["state"], receipt["amount_micro"] // 10**6)'
}

# No quote includes streams.
start little --in r1 --storage 64MiB
causeway task raise little --to 100CNY
[ "$(causeway ssh little -- -F /dev/null head -c 21M /dev/zero | wc -c)" = $((21 << 20)) ]
causeway cancel little --yes

# Streams have no limit, and leave that of the results to them.
cat > much.yaml <<'END'
name: much
run: head -c 3M /dev/urandom > out; until test -e done; do sleep 0.1; done
outputs: [out]
resources: { storage: 8MiB }
placement: { regions: [r1] }
END
causeway task run much.yaml
causeway task raise much --to 100CNY
causeway exec much -- true
[ "$(causeway ssh much -- -F /dev/null head -c 20M /dev/zero | wc -c)" = $((20 << 20)) ]
causeway exec much -- touch "done" || true

eventually prints 'confirmed 21' charged little
eventually prints 'confirmed 23' charged much

# A budget stops a run whose streams have used it up.
cat > limited.yaml <<'END'
name: limited
run: exec sleep 300
resources: { storage: 1MiB }
placement: { regions: [r1] }
budget: { amount_minor: 1000, currency: CNY }
END
causeway task run limited.yaml
causeway task raise limited --to 100CNY
causeway exec limited -- head -c 12M /dev/zero > /dev/null || true
eventually prints 'is used up' causeway task status limited

# Results that the quote does not cover wait at the provider until it is raised.
# The estimate would include these logs, so the task is submitted as one that was quoted as free.
cat > noisy.json <<'END'
{
  "name": "noisy",
  "command": ["sh", "-c", "yes $(printf %0999d 0) | head -c 1M"],
  "resources": { "storage": "16Mi" },
  "placement": { "regions": ["r1"] }
}
END
curl -fsS --noproxy '*' -H "Authorization: Bearer $(cat "$NODE0/api.key")" -H 'Content-Type: application/json' \
  --data-binary @noisy.json "${URL%/}/v1/tasks?up_to=CNY:0"
eventually prints 'causeway task raise' causeway task status noisy
causeway task raise noisy --to 5CNY
causeway task wait noisy

# An output that is kept as a dataset is charged when it first leaves its region.
cat > writer.yaml <<'END'
name: writer
run: head -c 5M /dev/urandom > out
outputs: [{ path: out, to: "data:kept" }]
resources: { storage: 16MiB }
placement: { regions: [r1] }
END
causeway task run writer.yaml --wait
eventually prints 'confirmed 0' charged writer
eventually causeway data get kept
causeway data delete kept --from r0 --yes
causeway data copy kept --to r0
transfers() {
  causeway receipt list --side buyer -o json | python3 -c 'import json, sys
print([(it["state"], it["amount_micro"] // 10**6) for it in json.load(sys.stdin)["items"] if it.get("kind") == "volume" and it["amount_micro"]])'
}
eventually prints "[('confirmed', 5)]" transfers

# The copies of checkpoints are free, unless the tariff counts them as egress.
saver() {
  causeway run --name "$@" --in r1 --storage 16MiB --checkpoint state -- sh -c 'mkdir -p state; head -c 2M /dev/urandom > next; mv next state/weights'
}
saver free
echo 'egress_includes_checkpoints = true' >> tariff.toml
AT=$NODE1 causeway tariff set tariff.toml
estimate() { saver priced --dry-run 2>&1; }
eventually prints 'cost: up to' estimate
saver priced
eventually prints 'confirmed 0' charged free
eventually prints 'confirmed 2' charged priced
