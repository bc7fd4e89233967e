# shellcheck shell=bash
causeway run --name job --no-workdir --detach --env 'FAKE_SCRIPT={"run_ms": 300000}' -- sleep 300
eventually fails 1 'does not support exec' causeway exec job -- true
