# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

up one 'replicas: 2, surge: 0' 'resources: { cpu: 4 }'
(while [ ! -e updated ]; do ask 0 > /dev/null; sleep 0.2; done) &
asking=$!
up two 'replicas: 2, surge: 0' 'resources: { cpu: 4 }'
prints 'from two' ask

# In the machine's network, the port is free only after the old replica.
up three "replicas: 1, port: $FIXED_PORT, host_network: true, surge: 0"
up four "replicas: 1, port: $FIXED_PORT, host_network: true, surge: 0"
prints 'from four' ask
holds "[r['number'] for r in s['replicas']] == [6]"
touch updated
ends $asking 0

prints ready causeway service show smol
prints 'ok: service' sh -c 'causeway task validate smol.yaml 2>&1'
echo 'placement: { regions: [nowhere] }' >> smol.yaml
fails 2 nowhere causeway service up smol.yaml --dry-run
fails 2 nowhere causeway task validate smol.yaml
