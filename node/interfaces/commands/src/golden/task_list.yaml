items:
- decided_ms: 41
  durability: local
  exit_code: 0
  fence: 1.m1.1
  id: 01KBTASK0000000000000000A1
  name: lu
  origin: beijing
  place:
    class: cpu-128
    pool: hpc
    region: guangzhou
  reason: null
  runs: 1
  state: succeeded
  submitted_at: "2026-11-24T08:07:00Z"
  usage:
    cpu_ms: 5300
    memory_peak_bytes: 268435456
    wall_ms: 5400
- exit_code: null
  id: 01KBTASK0000000000000000B2
  name: train
  origin: beijing
  place: null
  reason:
    code: oom
    detail: used 1 GiB of 1 GiB
    next_step: "n"
    sentence: s
  runs: 2
  signal: 9
  state: failed
  submitted_at: "2026-11-23T02:10:00Z"
total: 2
