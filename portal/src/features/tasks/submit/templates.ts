/** Documents to start from. They need only a POSIX shell. */

import type { Pair } from '@/i18n';

export const TEMPLATES: { label: Pair; text: string }[] = [
  {
    label: ['Hello', '入门示例'],
    text: `name: hello
command:
  - sh
  - -c
  - echo "Hello from task $CAUSEWAY_TASK"
max_runtime: 5m
`,
  },
  {
    label: ['Live log and an output', '实时日志与输出文件'],
    text: `name: squares
command:
  - sh
  - -c
  - |
    for n in $(seq "$STEPS"); do
      echo "$n,$((n * n))" >> squares.csv
      echo "step $n of $STEPS"
      sleep 1
    done
env:
  STEPS: "10"
outputs:
  - path: squares.csv
max_runtime: 5m
`,
  },
  {
    label: ['The cheapest GPU', '最便宜的 GPU'],
    text: `name: cheapest-gpu
command:
  - sh
  - -c
  - echo "Running with $CAUSEWAY_CHIPS GPU"
resources:
  cpu: 2
  memory: 4 GiB
  chips:
    kind: GPU
    count: 1
objective: cost
max_runtime: 10m
`,
  },
  {
    label: ['Checksums of uploaded files', '计算上传文件的校验和'],
    text: `name: checksums
command:
  - sh
  - -c
  - find . -type f ! -name SHA256SUMS -exec sha256sum {} + | tee SHA256SUMS
outputs:
  - path: SHA256SUMS
max_runtime: 10m
`,
  },
];
