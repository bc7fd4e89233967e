# Adds up its input. Only the partner has this chip, so the task waits for a work order.
name: sum-on-order
command:
  - /bin/sh
  - -c
  - 'sum=0; while read -r n; do sum=$((sum + n)); done < numbers.txt; echo "the sum is $sum"; echo "$sum" > sum.txt'
resources:
  cpu: 1
  memory: 256 MiB
  chips: { model: NVL40S, count: 1 }
inputs:
  - { path: numbers.txt, from: numbers.txt }
outputs:
  - { path: sum.txt }
max_runtime: 5m
