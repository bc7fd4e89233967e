/** What to do about a reason. The node's own advice is in English and names CLI commands. */

import { pick, type Pair } from '.';

const RETRIES: Pair = ['The task is tried again automatically.', '任务将自动重试。'];
const READ_LOG: Pair = ['The log usually shows the cause.', '通常可以在日志中找到原因。'];
const ASK_OPERATOR: Pair = ["Contact the region's operator.", '请联系该区域的运维人员。'];
const PLAN_AGAIN: Pair = ['Ask for new offers.', '请重新获取报价。'];

const ADVICE: Partial<Record<string, Pair>> = {
  adapter_down: ASK_OPERATOR,
  attempts_exhausted: ['The timeline shows why each attempt ended.', '时间线中记录了每次尝试结束的原因。'],
  backend_unsupported: ['Choose another pool, or run the task another way.', '请改用其他资源池或其他运行方式。'],
  budget_exceeded: [
    'Raise the budget or the quote, or shorten the time limit.',
    '请提高预算或报价上限，或缩短运行时限。',
  ],
  busy: RETRIES,
  chip_unavailable: ['Request another model, or any chip of a kind.', '请改用其他型号，或只指定加速卡类别。'],
  chips_held: RETRIES,
  contended: RETRIES,
  deadline_passed: ['Set a later deadline.', '请放宽截止时间。'],
  deadline_too_soon: ['Set a later deadline.', '请放宽截止时间。'],
  dependency_failed: [
    'Fix that task, then submit both again. If it built the environment, correct that with “Edit and rerun” here.',
    '请先修复该任务，再重新提交这两个任务。如果它是环境的构建任务，请在此处通过“修改后运行”修正环境。',
  ],
  disk_full: ASK_OPERATOR,
  exit_nonzero: READ_LOG,
  fenced: RETRIES,
  filter_mismatch: ['Relax the filter.', '请放宽筛选条件。'],
  fragmented: ['Request less per server, or wait.', '请减少单台服务器的资源申请量，或继续等待。'],
  hold_lost: RETRIES,
  image_missing: [
    "Check the image's name and tag. A private registry needs image_pull_secret.",
    '请核对镜像名称和标签；私有仓库需要设置 image_pull_secret。',
  ],
  input_corrupt: ['Submit the task again with its inputs.', '请重新上传输入文件并提交。'],
  input_lost: ['Submit the task again with its inputs.', '请重新上传输入文件并提交。'],
  internal: ASK_OPERATOR,
  invalid_task: ['Correct the field that is named.', '请修改所提示的字段。'],
  killed_by_signal: READ_LOG,
  member_suspended: ASK_OPERATOR,
  no_candidates: ['Relax the constraint that excludes the most regions.', '请放宽排除区域最多的那项约束。'],
  no_capacity_now: ['The task starts when a server is free.', '有空闲服务器后任务即会启动。'],
  no_quorum: ['Wait until enough regions are reachable again.', '请等待足够多的区域恢复连接。'],
  not_permitted: ASK_OPERATOR,
  object_missing: [
    "Check the URL, and the storage credentials in the project's secrets. Write a gated model as hf://OWNER/NAME.",
    '请核对 URL 以及项目密钥中的存储凭据。受限模型请写作 hf://OWNER/NAME。',
  ],
  offer_expired: PLAN_AGAIN,
  oom: ['Request more memory.', '请申请更多内存。'],
  origin_unreachable: ['Another region takes the task over.', '其他区域将接管该任务。'],
  output_missing: [
    'Compare the declared outputs with what the program writes.',
    '请核对声明的输出与程序实际生成的文件。',
  ],
  peer_timeout: RETRIES,
  peer_unreachable: RETRIES,
  plan_changed: PLAN_AGAIN,
  policy_refused: ASK_OPERATOR,
  pool_cordoned: ['Wait, or ask the operator to reopen the pool.', '请等待，或联系运维人员恢复该资源池的调度。'],
  queued: ['The task starts in its turn.', '任务将按排队顺序启动。'],
  quota_exceeded: ['Wait for other tasks to end, or ask for a higher quota.', '请等待其他任务结束，或申请提高配额。'],
  region_draining: ['Wait, or allow other regions.', '请等待，或允许在其他区域运行。'],
  region_excluded: ['Allow more regions or cities.', '请放宽对区域或城市的限制。'],
  residency_violated: ['Widen the permitted residency.', '请扩大允许的数据驻留范围。'],
  run_lost: ['The task runs again if it has attempts left.', '若仍有剩余尝试次数，任务将重新运行。'],
  secret_missing: [
    'Set the secret in the project, then submit the task again.',
    '请在项目中设置该密钥，然后重新提交任务。',
  ],
  shape_too_large: ['Request fewer resources, or split the task.', '请减少资源申请量或拆分任务。'],
  staging_full: ['Send smaller inputs, or wait.', '请减小输入文件，或继续等待。'],
  start_failed: [
    'Check that the command exists and is executable, or name an image that has it.',
    '请确认命令存在且可执行，或指定包含该命令的镜像。',
  ],
  time_limit: ['Raise the time limit.', '请延长运行时限。'],
  transfer_failed: ['Check that the region can reach the server.', '请确认该区域能够访问目标服务器。'],
  unsafe_path: [
    'Replace the link with a copy, or with a relative link inside the folder.',
    '请将链接替换为副本，或改为文件夹内的相对链接。',
  ],
  waiting_for_inputs: ['It starts when its inputs are ready.', '输入就绪后即会启动。'],
  waiting_for_tasks: ['It starts when they have succeeded.', '这些任务成功后即会启动。'],
};

export function advice(code: string): string | undefined {
  const pair = ADVICE[code];
  return pair && pick(pair);
}
