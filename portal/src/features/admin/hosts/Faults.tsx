/** The machines, disks and chips that are out of service, and taking one out. */

import { CheckOutlined } from '@ant-design/icons';
import { Checkbox, Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices } from '@/api/choices';
import { http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { required } from '@/ui/forms';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice, type Query } from '@/ui/states';
import { Time } from '@/ui/Time';
import { Described } from '../parts';

const t = texts({
  title: ['Out of service', '已停用的部件'],
  host: ['Host', '主机'],
  node: ["The node's machine", '节点所在主机'],
  machine: ['Whole machine', '整机'],
  disk: ['Disk', '磁盘'],
  chip: ['Chip', '加速卡'],
  since: ['Since', '开始时间'],
  tasks: [
    (count: number) => `Tasks that ran on it since: ${count}`,
    (count: number) => `此后在其上运行过的任务：${count} 个`,
  ],
  exclude: ['Take out of service', '停用主机或加速卡'],
  excludeEffect: [
    'It gets no new runs until you put it back, even after a restart.',
    '恢复服务之前不再接收新的运行，重启后依然如此。',
  ],
  seen: ['The owners of moved tasks see it.', '被迁移任务的所有者可以看到。'],
  move: ['Also stop its runs, so that their tasks are placed again', '同时停止其上的运行，使任务重新调度'],
  putBack: ['Put back in service', '恢复服务'],
  putBackEffect: ['It is checked first, and stays out if it fails.', '将先进行检查，未通过则保持停用。'],
  none: ['Everything is in service', '所有部件均正常'],
  returned: ['It is no longer taken out of service', '已解除停用'],
  excluded: ['It is taken out of service', '已停用'],
});

const states = enumeration({
  quarantined: ['Quarantined', '已隔离', 'danger'],
  excluded: ['Taken out', '已手动停用'],
  shutting_down: ['Shutting down', '正在关机'],
  offline: ['Offline', '离线', 'danger'],
  unavailable: ['Unavailable', '暂不可用', 'warning'],
});

type Host = Schema['HostView'];
type Fault = Schema['HostFault'];

function hostName(name: string): string {
  return name === '@node' ? t.node : name;
}

function ExcludeFields({ hosts }: { hosts: Host[] }): ReactNode {
  const form = Form.useFormInstance();
  const host = Form.useWatch<string | undefined>('host');
  const chips = hosts.find(({ name }) => name === host)?.chips ?? [];
  return (
    <>
      <div className="fields">
        <Form.Item name="host" label={t.host} rules={required()}>
          <Select
            showSearch
            options={choices(
              hosts.map(({ name }) => name),
              hostName,
            )}
            onChange={() => form.resetFields(['chip'])}
          />
        </Form.Item>
        <Form.Item name="chip" label={t.chip}>
          <Select allowClear placeholder={t.machine} options={choices(chips)} />
        </Form.Item>
      </div>
      <Form.Item name="reason" label={common.reason} extra={t.seen}>
        <Input maxLength={200} />
      </Form.Item>
      <Form.Item name="move_runs" valuePropName="checked">
        <Checkbox>{t.move}</Checkbox>
      </Form.Item>
    </>
  );
}

function putBack({ host, chip, state }: Fault): ReactNode {
  if (state !== 'quarantined' && state !== 'excluded') return null;
  return (
    <DialogButton
      label={t.putBack}
      title={`${t.putBack}: ${[hostName(host), chip].filter(Boolean).join(' / ')}`}
      description={t.putBackEffect}
      button={IN_ROW}
      done={t.returned}
      onSubmit={() => http.POST('/v1/hosts/{host}/return', { params: { path: { host } }, body: { chip } })}
    />
  );
}

export function Faults({ hosts }: { hosts: Query<Host[]> }): ReactNode {
  const { can } = useAccess();
  const exclude = can('pools') && Boolean(hosts.data?.length) && (
    <DialogButton<Schema['ExcludeHost'] & { host: string }, unknown>
      danger
      label={t.exclude}
      title={t.exclude}
      description={t.excludeEffect}
      initialValues={{ host: hosts.data?.length === 1 ? hosts.data[0]?.name : undefined }}
      done={t.excluded}
      onSubmit={({ host, ...body }) => http.POST('/v1/hosts/{host}/exclude', { params: { path: { host } }, body })}
    >
      <ExcludeFields hosts={hosts.data ?? []} />
    </DialogButton>
  );
  return (
    <Panel flush title={t.title} actions={exclude}>
      <Loaded query={hosts}>
        {(all) => (
          <Rows<Fault>
            label={t.title}
            rows={all.flatMap(({ faults }) => faults)}
            rowKey={(row) => `${row.host} ${row.part} ${row.chip ?? ''} ${row.state}`}
            empty={<Notice tone="success" icon={<CheckOutlined />} title={t.none} />}
            columns={[
              {
                title: t.host,
                cell: (row) => <Described note={`${t[row.part]} ${row.chip ?? ''}`}>{hostName(row.host)}</Described>,
              },
              { title: common.state, cell: (row) => states.status(row.state) },
              {
                title: common.reason,
                wrap: true,
                cell: (row) => (
                  <Described note={row.tasks.length > 0 && t.tasks(row.tasks.length)}>{row.reason}</Described>
                ),
              },
              { title: t.since, secondary: true, cell: (row) => <Time value={row.since} /> },
              can('pools') && actionsColumn(putBack),
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
