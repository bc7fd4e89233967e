# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

causeway pool change main --spot-discount 50 --spot-notice 10s
# The engine ignores SIGTERM, so it keeps serving during the notice.
sed -i '1i import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN)' engine.py
up one 'replicas: 2, guaranteed: 1' $'capacity: spot\ngrace_period: 10s\nresources: { cpu: 3 }'
holds "[r['spot'] for r in ready] == [False, True]"
causeway run --detach --no-workdir --cpu 4 -- true
eventually holds "[(r['state'], r['detail']) for r in s['replicas']][1] == ('unready', 'it was preempted')"
holds "s['replicas'][2]['spot']"
# The floor serves throughout, and the spot replica returns after the owner's task.
until holds "[r['spot'] for r in ready] == [False, True] and ready[0]['number'] == 1"; do
  prints 'from one' ask
  [ $SECONDS -lt "$WAIT_S" ]
done
