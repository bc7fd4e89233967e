import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { http } from '@/api/client';
import { useAccess } from '@/api/session';
import { upload } from '@/api/upload';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { FilePicker } from '@/ui/FilePicker';
import { required } from '@/ui/forms';
import { did } from '@/ui/outcomes';
import { Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { fileRules, words } from '../shared';
import type { Partner } from './fields';

const t = texts({
  title: ['Qualification documents', '资质材料'],
  upload: ['Upload', '上传'],
  uploadTitle: ['Upload a document', '上传资质材料'],
  uploadHelp: [
    'It counts once the partner is approved with it. A renewal has the same kind.',
    '材料经批准后生效。续期材料应使用相同的类型。',
  ],
  from: ['First day', '生效日期'],
  until: ['Last day', '到期日期'],
  never: ['Does not expire', '长期有效'],
  accepted: ['Accepted', '已通过'],
  waiting: ['To review', '待审核'],
  removeTitle: [(name: string) => `Remove ${name}?`, (name: string) => `删除 ${name}？`],
  removeHelp: ['The file is deleted for good.', '该文件将被永久删除。'],
  none: ['No documents', '暂无资质材料'],
  uploaded: ['The document is uploaded', '文件已上传'],
});

interface Values {
  file: File;
  kind: string;
  valid_from?: string;
  valid_until?: string;
}

export function Documents({ partner }: { partner: Partner }): ReactNode {
  const { can } = useAccess();
  const path = `/v1/partners/${encodeURIComponent(partner.name)}/documents`;
  // `cost` shows a partner without the content of its documents.
  const reads = can('supply') || can('partners') || can('directory');
  const writes = can('supply') && partner.state !== 'ended';
  const add = writes && (
    <DialogButton
      label={t.upload}
      title={t.uploadTitle}
      description={t.uploadHelp}
      initialValues={{ kind: 'business-licence' }}
      done={t.uploaded}
      onSubmit={({ file, ...query }: Values) => upload(path, file, { ...query, file_name: file.name })}
    >
      <Form.Item name="file" label={words.file} rules={fileRules()}>
        <FilePicker />
      </Form.Item>
      <Form.Item name="kind" label={words.kind} rules={required()}>
        <Input />
      </Form.Item>
      <div className="fields">
        <Form.Item name="valid_from" label={t.from}>
          <Input type="date" />
        </Form.Item>
        <Form.Item name="valid_until" label={t.until}>
          <Input type="date" />
        </Form.Item>
      </div>
    </DialogButton>
  );
  return (
    <Panel title={t.title} actions={add} flush>
      <Rows
        label={t.title}
        rows={partner.documents}
        rowKey={(row) => row.id}
        empty={<Notice title={t.none} />}
        columns={[
          {
            title: words.file,
            cell: (row) =>
              reads ? (
                <a className="truncate" href={`${path}/${row.id}`} download>
                  {row.file_name}
                </a>
              ) : (
                <span className="truncate">{row.file_name}</span>
              ),
          },
          { title: words.kind, cell: (row) => row.kind },
          { title: t.until, cell: (row) => row.valid_until ?? t.never },
          {
            title: common.state,
            cell: (row) => (
              <Status tone={row.accepted_by ? 'success' : 'warning'}>{row.accepted_by ? t.accepted : t.waiting}</Status>
            ),
          },
          writes && {
            title: common.actions,
            align: 'right',
            cell: ({ id, file_name: name, accepted_by: accepted }) =>
              (!accepted || can('partners')) && (
                <DialogButton
                  danger
                  label={common.remove}
                  button={{ size: 'small' }}
                  title={t.removeTitle(name)}
                  description={t.removeHelp}
                  done={did.remove(name)}
                  onSubmit={() =>
                    http.DELETE('/v1/partners/{partner}/documents/{id}', {
                      params: { path: { partner: partner.name, id } },
                    })
                  }
                />
              ),
          },
        ]}
      />
    </Panel>
  );
}
