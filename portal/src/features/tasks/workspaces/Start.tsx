/** The button that starts a workspace. */

import { Checkbox, Form, type ButtonProps } from 'antd';
import type { ReactNode } from 'react';
import { body, http } from '@/api/client';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { reached, type Stateful } from '@/ui/outcomes';
import { workspaceStates } from './states';

const t = texts({
  start: ['Start', '启动'],
  effect: ['Its resources are charged until it stops.', '资源持续计费，直至停止。'],
  withoutChips: ['Without accelerators', '不使用加速卡'],
});

interface Named {
  project: string;
  name: string;
}

/** For a workspace that runs, a start only begins its idle time again. */
export async function quoteStart({ project, name }: Named, without_chips: boolean): Promise<Quoted<Stateful>> {
  const path = { workspace: name };
  const request = { headers: { 'X-Project': project }, body: { without_chips } };
  const quote = await body(http.POST('/v1/workspaces/{workspace}/start:quote', { ...request, params: { path } }));

  return quoted(quote, (query) =>
    http.POST('/v1/workspaces/{workspace}/start', { ...request, params: { path, query } }),
  );
}

interface StartProps {
  workspace: Named;
  hasChips: boolean;
  label?: string;
  button?: ButtonProps;
}

export function StartWorkspace({ workspace, hasChips, label = t.start, button }: StartProps): ReactNode {
  return (
    <QuotedButton<{ light?: boolean }, Stateful>
      label={label}
      title={`${t.start} ${workspace.name}`}
      confirm={t.start}
      description={t.effect}
      button={button}
      done={reached(workspace.name, workspaceStates.label)}
      ask={({ light }) => quoteStart(workspace, light ?? false)}
    >
      {hasChips && (
        <Form.Item name="light" valuePropName="checked">
          <Checkbox>{t.withoutChips}</Checkbox>
        </Form.Item>
      )}
    </QuotedButton>
  );
}
