import { DownloadOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { download } from '@/ui/download';
import { Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { toYaml, useSpec } from '../document';
import type { Task } from '../task';

const t = texts({
  title: ['Task document', '任务文档'],
  stored: ['As submitted, with defaults filled in. Comments are not stored.', '提交时的内容，已补全默认值，不含注释。'],
});

export function TaskDocument({ task }: { task: Task }): ReactNode {
  const query = useSpec(task.id);
  const yaml = query.data ? toYaml(query.data) : '';
  const save = (
    <Button
      icon={<DownloadOutlined aria-hidden />}
      disabled={!query.data}
      onClick={() => download(`${task.id}.yaml`, yaml, 'application/yaml')}
    >
      {common.download}
    </Button>
  );
  return (
    <Panel title={t.title} description={t.stored} actions={save}>
      <Loaded query={query}>{() => <CodeBlock text={yaml} />}</Loaded>
    </Panel>
  );
}
