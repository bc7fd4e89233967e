/** Documents to start from. The first opens with the form, so it sets nothing that a user could overlook. */

import type { Pair } from '@/i18n';

export const TEMPLATES: { label: Pair; text: string }[] = [
  {
    label: ['Hello', '入门示例'],
    text: `name: hello
run: echo "Hello from task $CAUSEWAY_TASK"
`,
  },
  {
    label: ['Training with checkpoints', '带检查点的训练'],
    text: `name: train
run: python3 train.py
resources:
  chips:
    kind: GPU
    count: 1
max_runtime: 24h
checkpoint:
  path: checkpoints
outputs:
  - path: checkpoints/
    optional: true
`,
  },
  {
    label: ['Live log and an output', '实时日志与输出文件'],
    text: `name: squares
run: |
  for n in $(seq "$STEPS"); do
    echo "$n,$((n * n))" >> squares.csv
    echo "step $n of $STEPS"
    sleep 1
  done
env:
  STEPS: "10"
outputs:
  - path: squares.csv
`,
  },
  {
    label: ['The cheapest GPU', '最便宜的 GPU'],
    text: `name: cheapest-gpu
run: echo "Running with $CAUSEWAY_CHIPS GPU"
resources:
  chips:
    kind: GPU
    count: 1
objective: cost
`,
  },
  {
    label: ['Checksums of uploaded files', '计算上传文件的校验和'],
    text: `name: checksums
run: find . -type f ! -name SHA256SUMS -exec sha256sum {} + | tee SHA256SUMS
outputs:
  - path: SHA256SUMS
`,
  },
];
