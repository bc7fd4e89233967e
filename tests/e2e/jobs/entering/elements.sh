# shellcheck shell=bash disable=SC2016
causeway run --name sweep --no-workdir --detach --max-runtime 5m --array 0-4:2%1 -- \
  sh -c 'echo "element $CAUSEWAY_ARRAY_INDEX"; until test -e stop; do sleep 0.1; done'
prints 0 causeway exec sweep.0 -- sh -c 'echo $CAUSEWAY_ARRAY_INDEX'

fails 6 'waiting for task sweep.2 to start' causeway exec sweep.2 --timeout 5 -- true
fails 3 'has no index 1' causeway exec sweep.1 -- true
fails 3 'has not begun element 2 yet' causeway logs sweep.2

causeway exec sweep.2 -- sh -c 'echo "entered $CAUSEWAY_ARRAY_INDEX"' > entered 2>&1 &
entering=$!
causeway logs --follow 'sweep[2]' > followed 2>&1 &
following=$!
causeway task wait sweep.4 > waited 2>&1 &
waiting=$!
for file in entered followed waited; do eventually grep -q 'waiting for array sweep' "$file"; done

# The run may end before this session does.
causeway exec sweep.0 -- touch stop || true
ends "$entering" 0
grep -q 'entered 2' entered
eventually grep -qx 'element 2' followed

causeway cancel sweep --yes
ends "$following" 0
ends "$waiting" 3
grep -q 'ended before it began element 4' waited
