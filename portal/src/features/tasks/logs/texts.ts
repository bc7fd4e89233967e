import { labels, texts } from '@/i18n';

export const streamLabel = labels({
  stdout: ['Standard output', '标准输出'],
  stderr: ['Standard error', '标准错误'],
});

export const t = texts({
  stream: ['Stream', '输出流'],
  run: ['Run', '运行'],
  runNumber: [(run: number) => `Run ${run}`, (run: number) => `第 ${run} 次运行`],
  rank: ['Rank', '节点序号'],
  taskLog: ['Task log', '任务日志'],
  rankNumber: [(rank: number) => `Rank ${rank}`, (rank: number) => `节点 ${rank}`],
  part: ['Part of the log', '日志分段'],
  search: ['Search the log', '搜索日志'],
  searching: ['Searching…', '搜索中…'],
  noMatch: ['No matches', '无匹配'],
  previous: ['Previous match', '上一个匹配'],
  next: ['Next match', '下一个匹配'],
  follow: ['Follow', '跟随末尾'],
  live: ['Live', '实时'],
  loaded: [(share: string) => `Loading, ${share}`, (share: string) => `加载中，${share}`],
  lines: [(count: string) => (count === '1' ? '1 line' : `${count} lines`), (count: string) => `${count} 行`],
  partOnly: ['Search and line numbers cover this part.', '搜索和行号仅限于当前分段。'],
  notStarted: ['There is no log, because the task has not run', '任务未曾运行，没有日志'],
  lost: ["This run's log is not available", '该次运行的日志不可用'],
  lostWhy: ['The run was lost or stopped before its log was collected.', '该次运行在日志回收之前已丢失或被终止。'],
  deleted: ['The log has expired or was deleted.', '日志已过期或已被删除。'],
  copy: [
    'The run was lost. This copy of its log may lack the last lines.',
    '该次运行已丢失。这份日志副本可能缺少最后几行。',
  ],
  empty: ['The program wrote nothing here', '程序没有输出任何内容'],
  emptyYet: ['Waiting for output', '正在等待输出'],
  whole: ['Whole log', '完整日志'],
});
