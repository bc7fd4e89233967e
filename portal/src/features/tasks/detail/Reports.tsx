/** What a task's ended runs report: the limits that they hit, undelivered outputs, and the files and processes left behind. */

import { Alert } from 'antd';
import { Fragment, type ReactNode } from 'react';
import { api, http, type Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { Rows } from '@/ui/DataTable';
import { bytes, dateTime, duration, number } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { Panel } from '@/ui/Page';
import { ErrorAlert } from '@/ui/states';
import { Status } from '@/ui/Status';
import type { Task } from '../task';
import { Download } from './Download';

const t = texts({
  run: [(run: number) => `Run ${run}: `, (run: number) => `第 ${run} 次运行：`],
  limit: [(value: string) => `The limit was ${value}.`, (value: string) => `上限为 ${value}。`],
  killed: [
    (count: string) =>
      `Background processes killed when the command ended: ${count}. To let them finish, end the script with "wait".`,
    (count: string) => `命令结束时有 ${count} 个后台进程被终止。如需等待其完成，请在脚本末尾加上 wait。`,
  ],
  left: ['Files left behind', '遗留文件'],
  leftAre: [
    (count: string, size: string) => `New files that are not outputs: ${count} (${size}).`,
    (count: string, size: string) => `未声明为输出的新文件共 ${count} 个，合计 ${size}。`,
  ],
  untilDownload: ['Kept until their download.', '下载之前一直保留。'],
  until: [(time: string) => `Kept until ${time}.`, (time: string) => `保留至 ${time}。`],
  partly: [
    (count: string, size: string) => `Only ${count} could be kept; the limit is ${size}.`,
    (count: string, size: string) => `仅保留了其中 ${count} 个，上限为 ${size}。`,
  ],
  file: ['File', '文件'],
  largest: ['Largest files', '最大的文件'],
  size: ['Size', '大小'],
  notKept: ['Not kept', '未保留'],
});

const limitLabel = labels({
  memory: ['The run ran out of memory. Request more memory.', '内存不足，请申请更多内存。'],
  shared_memory: ['The shared memory was full. Request more memory.', '共享内存已满，请申请更多内存。'],
  storage: ['The scratch storage was full. Request more of it.', '临时存储已满，请申请更多临时存储。'],
  file_size: ['A file became too large. Request more scratch storage.', '单个文件过大，请申请更多临时存储。'],
  processes: ['There were too many processes and threads. Request more cores.', '进程和线程过多，请申请更多 CPU 核。'],
  open_files: ["Too many files were open. Contact the region's operator.", '打开的文件过多，请联系该区域的运维人员。'],
  time: ['The run ran out of time. Raise the time limit.', '运行超时，请延长运行时限。'],
  log: [
    'The middle of a long log is left out. Write long output to an output file.',
    '日志过长，中间部分已省略。请将大量输出写入输出文件。',
  ],
  grace_period: [
    'The program did not exit in time and was killed. Raise grace_period in YAML.',
    '程序未能及时退出而被强制终止，请在 YAML 中调大 grace_period。',
  ],
});

const noteLabel = labels({
  entry_skipped: ['An output lacks an entry', '输出中缺少一项内容'],
  not_uploaded: ['An output was not uploaded; download it here', '输出未能上传，可在本页下载'],
  not_returned: ['An output could not be collected', '未能取回输出'],
  unchanged: ['An input that the run did not touch was not returned', '未被改动的输入文件不作为输出取回'],
  has_inputs: ['An output contains inputs that the run did not touch', '输出中包含未被改动的输入文件'],
  ranks_differ: [
    'Ranks wrote different versions of an output; see the folder .causeway-ranks',
    '各 rank 写入的输出内容不同，请查看 .causeway-ranks 文件夹',
  ],
  other: ['An output was not delivered as asked', '输出未按要求交付'],
});

type Report = Schema['RunReportView'];

function limitText({ limit, value, message }: Schema['LimitHitView']): string {
  if (limitLabel(limit) === limit) return message;
  const format = { time: duration, grace_period: duration, processes: number, open_files: number }[limit] ?? bytes;
  return `${limitLabel(limit)} ${value == null ? '' : t.limit(format(value))}`;
}

function LeftBehind({ task, report, prefix }: { task: Task; report: Report; prefix: string }): ReactNode {
  const { left_behind: left, kept, kept_until } = report;
  if (!left) return null;
  const notes = [
    t.leftAre(number(left.files), bytes(left.size_bytes)),
    left.kept_files < left.files && t.partly(number(left.kept_files), bytes(left.bytes_max)),
    kept.some(({ expired }) => !expired) && (kept_until ? t.until(dateTime(kept_until)) : t.untilDownload),
    left.problem,
  ];
  const downloads = kept.map(({ path, digest, expired }) => (
    <Download
      key={digest}
      digest={digest}
      label={prefix + t.left}
      fileName={`${path}.tar`}
      expired={expired}
      prepare={() =>
        http.GET('/v1/tasks/{id}/reports', { params: { path: { id: task.id }, query: { fetch: digest } } })
      }
    />
  ));
  return (
    <Panel flush title={prefix + t.left} description={notes.filter(Boolean).join(' ')} actions={downloads}>
      <Rows
        label={prefix + t.left}
        rows={left.largest}
        rowKey={({ path }) => path}
        empty={null}
        columns={[
          {
            title: left.largest.length < left.files ? t.largest : t.file,
            cell: (file) => (
              <span className="output-path">
                {file.path} {!file.kept && <Status tone="warning">{t.notKept}</Status>}
              </span>
            ),
          },
          { title: t.size, align: 'right', cell: (file) => bytes(file.size_bytes) },
        ]}
      />
    </Panel>
  );
}

export function Reports({ task }: { task: Task }): ReactNode {
  const { data, error } = api.useQuery('get', '/v1/tasks/{id}/reports', { params: { path: { id: task.id } } });
  if (!data) return <ErrorAlert error={error} />;
  return data.items.toReversed().map((report, index) => {
    const prefix = task.runs > 1 ? t.run(report.run) : '';
    return (
      <Fragment key={index}>
        {report.limits.map((hit) => (
          <Alert key={hit.limit} showIcon type="warning" title={prefix + limitText(hit)} />
        ))}
        {report.killed && (
          <Alert
            showIcon
            type="warning"
            title={prefix + t.killed(number(report.killed.count))}
            description={report.killed.commands.map((command) => (
              <div key={command} className="error-detail">
                <code>{command}</code>
              </div>
            ))}
          />
        )}
        {[...new Set(report.outputs.map(({ kind }) => kind))].map((kind) => (
          <Alert
            key={kind}
            showIcon
            type="warning"
            title={prefix + noteLabel(kind)}
            description={report.outputs
              .filter((note) => note.kind === kind)
              .map(({ path, detail }, at) => (
                <div key={at} className="error-detail">
                  <code>{path}</code> <NodeDetail>{detail}</NodeDetail>
                </div>
              ))}
          />
        ))}
        <LeftBehind task={task} report={report} prefix={prefix} />
      </Fragment>
    );
  });
}
