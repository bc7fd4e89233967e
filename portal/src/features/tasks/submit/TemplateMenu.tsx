/** The built-in templates, and those that the user has saved in this browser. */

import { DownOutlined } from '@ant-design/icons';
import { Button, Dropdown, Form, Input, Select } from 'antd';
import { useState, type ReactNode } from 'react';
import { useAccess } from '@/api/session';
import { pick, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { withStorage } from '@/store';
import { Dialog } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import type { Draft } from './draft';
import { TEMPLATES } from './templates';

const t = texts({
  templates: ['Templates', '模板'],
  save: ['Save as template', '另存为模板'],
  saveWhat: [
    'It is kept in this browser, with its environment variables and without uploaded files. It replaces a template of the same name.',
    '模板保存在当前浏览器中，包含环境变量，不含已上传的文件。同名模板将被替换。',
  ],
  remove: ['Remove a template', '删除模板'],
  saved: ['The template is saved', '模板已保存'],
  removed: ['The template is removed', '模板已删除'],
});

export function TemplateMenu({ draft, onChoose }: { draft: Draft; onChoose: (text: string) => void }): ReactNode {
  const prefix = `causeway.template ${useAccess().user} `;
  const [dialog, setDialog] = useState<'save' | 'remove'>();
  const saved = (withStorage('localStorage', (storage) => Object.entries<string>(storage)) ?? [])
    .filter(([key]) => key.startsWith(prefix))
    .map(([key, text]) => ({ key, label: key.slice(prefix.length), text }))
    .sort((a, b) => a.label.localeCompare(b.label));
  const builtIn = TEMPLATES.map(({ label, text }) => ({ key: label[0], label: pick(label), text }));
  const items = [
    ...[...saved, ...builtIn].map(({ text, ...item }) => ({ ...item, onClick: () => onChoose(text) })),
    { type: 'divider' as const },
    { key: 'save', label: t.save, disabled: !draft.editable, onClick: () => setDialog('save') },
    saved.length > 0 ? { key: 'remove', label: t.remove, onClick: () => setDialog('remove') } : null,
  ];
  // The node deletes uploads that no task uses.
  const withoutUploads = (): string =>
    draft.without('inputs', (value) => value('digest') !== '' && !value('from')).text;
  return (
    <>
      <Dropdown trigger={['click']} autoFocus menu={{ items }}>
        <Button icon={<DownOutlined aria-hidden />} iconPlacement="end" aria-haspopup="menu">
          {t.templates}
        </Button>
      </Dropdown>
      {dialog === 'save' && (
        <Dialog
          title={t.save}
          description={t.saveWhat}
          confirm={common.save}
          initialValues={{ name: draft.string(['name']) }}
          done={t.saved}
          onSubmit={async ({ name }: { name: string }) => localStorage.setItem(prefix + name.trim(), withoutUploads())}
          onClose={() => setDialog(undefined)}
        >
          <Form.Item name="name" label={common.name} rules={required()}>
            <Input maxLength={40} />
          </Form.Item>
        </Dialog>
      )}
      {dialog === 'remove' && (
        <Dialog
          danger
          title={t.remove}
          confirm={common.remove}
          initialValues={{ key: saved[0]?.key }}
          done={t.removed}
          onSubmit={async ({ key }: { key: string }) => localStorage.removeItem(key)}
          onClose={() => setDialog(undefined)}
        >
          <Form.Item name="key" label={common.name}>
            <Select options={saved.map(({ key, label }) => ({ value: key, label }))} />
          </Form.Item>
        </Dialog>
      )}
    </>
  );
}
