/** Chinese for the node's usual messages that have no code, and for the problems of a task document. */

/** `$1` stands for the first group of the pattern. A message that matches none is only shown as technical detail. */
const NOTES: [RegExp, string][] = [
  // Task documents
  [/^(\S+): the unknown variable (\S+) stays as written/, '$1 中的变量 $2 无法识别，将按原样保留。'],
  [/^(\S+): all elements write to the same place/, '$1：所有子任务写入同一位置，同名文件会相互覆盖。'],
  [/^environment: /, '环境构建时给出了警告。'],

  // Workspaces
  [/^it was idle/, '因空闲而停止'],
  [/^it reached its time limit/, '已达到运行时限'],

  // Services and their replicas
  [/^a replica failed/, '有副本运行失败，请查看其日志。'],
  [/^version (\d+) was given up/, '版本 $1 无法正常运行，已被放弃。'],
  [
    /^other runs on the machine of replica (\d+)/,
    '副本 $1 所在机器上的其他任务无需密钥即可调用它，请设置 service.engine_key。',
  ],
  [/^no new replica can start until/, '输入文件已丢失，重新上传后才能启动新副本。'],
  [/^it has reached its `max_duration`/, '已达到最长运行时间，重启后可继续运行。'],
  [/^its volume is being moved/, '存储卷正在迁移，副本将在新位置重新启动。'],
  [/its replacement has no room/, '需要替换副本，但目前没有空闲算力。'],
  [/^there is no room for a new replica/, '没有空闲算力启动新副本，更新将等待，旧副本继续提供服务。'],
  [/^with `surge: 0` the only replica stops first/, '唯一的副本将先停止，新副本就绪前服务不可用。'],
  [/builds its environment$/, '正在构建运行环境'],
  [/^replica (\d+): /, '副本 $1 尚未就绪。'],
  [/^it was preempted/, '算力已被收回'],
  [/^its machine is (shutting down|drained)/, '所在机器即将停机维护'],
  [/^it shares its machine's network/, '与所在机器共用网络'],
];

export function chineseNote(text: string): string | undefined {
  for (const [pattern, chinese] of NOTES) {
    const match = pattern.exec(text);
    if (match) return chinese.replace(/\$(\d)/g, (_all, group: string) => match[Number(group)] ?? '');
  }
  return undefined;
}

const DURATION = '请填写允许范围内的时长，例如 90m、12h 或 14d。';
const SIZE = '请填写允许范围内的容量，例如 512 MiB 或 16 GiB。';

/** By the path of the field. The first that matches counts. */
const FIELDS: [RegExp, string][] = [
  [/^$/, '文档有误，请检查格式和字段名。'],
  [/^name$/, '名称不能为空、过长或含有不允许的字符。'],
  [/^(run|command)\b/, '请填写要运行的命令，或指定容器镜像。'],
  [/^(max_runtime|deadline|grace_period|checkpoint\.every)$/, DURATION],
  [/^resources\.(memory|storage)$/, SIZE],
  [/^resources\.cpu$/, '请填写允许范围内的核数，例如 0.5 或 8。'],
  [/^resources\.(chips|gpus)/, '请核对加速卡的型号和数量。'],
  [/^(inputs|outputs|volumes)\[\d+\]\.path$|^checkpoint\.path$/, '请填写运行目录内的相对路径，且不能与其他路径重复。'],
  [/^placement\.(exclude_)?regions/, '请核对区域名称。'],
  [/^sweep/, '请按 lr=0.1,0.01 或 seed=1..5 的格式填写，每行一个参数。'],
  [/^array/, '请填写序号范围，例如 0-3。'],
  [/^priority$/, '请填写 0 至 100 的整数。'],
  [/^(ranks|retry\.max_attempts)$/, '请填写允许范围内的正整数。'],
  [/^env\b/, '请核对环境变量的名称和值。'],
];

/** What to do about a field that the node has refused. `nearest` is the valid value that the node suggests. */
export function chineseFieldProblem(field: string, nearest?: string | null): string {
  const advice = FIELDS.find(([pattern]) => pattern.test(field))?.[1] ?? '该字段的名称或值无效。';
  return nearest ? `${advice}是否想写 ${nearest}？` : advice;
}
