/** The buttons that start JupyterLab or TensorBoard in a running task, and lead to it. */

import { Alert, Button, Form, Input, type ButtonProps } from 'antd';
import type { ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { ApiError } from '@/api/error';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';

const NAMES = { jupyterlab: 'JupyterLab', tensorboard: 'TensorBoard' } as const;

const t = texts({
  start: ['Start', '启动'],
  effect: [
    'It is started inside the run unless it runs there already, and uses the run’s memory. The run must have it installed.',
    '若尚未启动，将在本次运行中启动，并占用本次运行的内存。运行环境中须已安装该程序。',
  ],
  folder: ['Folder of the logs', '日志文件夹'],
  folderHint: ['Empty for the whole of the run’s directory.', '留空表示整个运行目录。'],
  ready: [
    'It is ready. The link signs in one browser, within five minutes.',
    '已就绪。该链接 5 分钟内有效，仅供一个浏览器登录。',
  ],
  missing: [
    (app: string) =>
      `It is not installed in this run. Run “pip install --user ${app}” in its terminal, or add ${app} to its Python packages.`,
    (app: string) =>
      `本次运行中未安装该程序。请在终端中执行 pip install --user ${app}，或将 ${app} 加入 Python 软件包。`,
  ],
  open: [(name: string) => `Open ${name}`, (name: string) => `打开 ${name}`],
});

interface OpenAppProps {
  task: string;
  app: Schema['RunApp'];
  button?: ButtonProps;
}

export function OpenApp({ task, app, button }: OpenAppProps): ReactNode {
  const start = ({ folder }: { folder?: string }): Promise<Schema['AppLink'] | null> =>
    body(
      http.POST('/v1/tasks/{id}/apps', {
        params: { path: { id: task } },
        body: { app, folder: folder?.trim() || undefined },
      }),
    ).catch((error: unknown) => {
      if (error instanceof ApiError && error.message === `the run has no ${app}`) return null;
      throw error;
    });

  // A browser would block a window that opens long after the click, so the user follows a link.
  const link = ({ url }: Schema['AppLink']): ReactNode => (
    <div className="stack dialog">
      <div className="muted">{t.ready}</div>
      <Button type="primary" href={url} target="_blank" rel="noopener noreferrer">
        {t.open(NAMES[app])}
      </Button>
    </div>
  );

  return (
    <DialogButton
      label={NAMES[app]}
      title={NAMES[app]}
      description={t.effect}
      confirm={t.start}
      button={button}
      onSubmit={start}
      result={(started) => (started ? link(started) : <Alert showIcon type="warning" title={t.missing(app)} />)}
    >
      {app === 'tensorboard' && (
        <Form.Item name="folder" label={t.folder} extra={t.folderHint}>
          <Input autoComplete="off" spellCheck={false} />
        </Form.Item>
      )}
    </DialogButton>
  );
}
