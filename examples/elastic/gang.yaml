name: gang
ranks: 2
command: [sh, -c, 'echo "rank $CAUSEWAY_RANK of $CAUSEWAY_RANKS"']
resources: { cpu: 1, memory: 256 MiB, storage: 100 MiB }
max_runtime: 5m
