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

start little --in r1 --storage 64MiB
[ "$(causeway ssh little -- -F /dev/null head -c 21M /dev/zero | wc -c)" = $((21 << 20)) ]
causeway cancel little --yes

# A run sends no more than its origin has agreed to pay for, and a command can still rescue its work.
start much --in r1 --storage 8MiB
causeway ssh much -- -F /dev/null cat /dev/zero > /dev/null && false
fails 255 'has sent all the egress that it can be charged, 8 MiB' causeway ssh much -- -F /dev/null true
prints here causeway exec much -- echo here
causeway cancel much --yes

eventually prints 'confirmed 21' charged little
eventually prints 'confirmed 8' charged much
