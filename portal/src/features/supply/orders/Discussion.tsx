/** An order's comments and attachments. */

import { Button, Form, Input } from 'antd';
import { useState, type ReactNode } from 'react';
import { http, idempotencyKey } from '@/api/client';
import { useAccess } from '@/api/session';
import { upload } from '@/api/upload';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { DialogButton } from '@/ui/Dialog';
import { FilePicker } from '@/ui/FilePicker';
import { bytes } from '@/ui/format';
import { did } from '@/ui/outcomes';
import { Panel } from '@/ui/Page';
import { Time } from '@/ui/Time';
import { fileRules, words } from '../shared';
import type { Order } from './labels';

const t = texts({
  comments: ['Comments', '评论'],
  write: ['Write a comment', '填写评论'],
  send: ['Comment', '发表'],
  attachments: ['Attachments', '附件'],
  attach: ['Attach a file', '添加附件'],
  removeTitle: [(name: string) => `Remove ${name}?`, (name: string) => `删除 ${name}？`],
  attached: ['The file is attached', '附件已添加'],
});

export function Comments({ order }: { order: Order }): ReactNode {
  const [text, setText] = useState('');
  const writes = order.actions.includes('comment');
  const comment = useAction(async () => {
    const params = { path: { order: order.id }, header: { 'Idempotency-Key': idempotencyKey() } };
    await http.POST('/v1/orders/{order}/comments', { params, body: { text } });
    setText('');
  }, null);
  if (!writes && order.comments.length === 0) return null;
  return (
    <Panel title={t.comments}>
      <div className="stack">
        {order.comments.map((one, index) => (
          <div key={index} className="comment">
            <small className="muted">
              {one.user} · <Time value={one.at} />
            </small>
            <span className="plain-text">{one.text}</span>
          </div>
        ))}
        {writes && (
          <>
            <Input.TextArea
              rows={2}
              aria-label={t.write}
              placeholder={t.write}
              value={text}
              onChange={(event) => setText(event.target.value)}
            />
            <div>
              <Button disabled={!text.trim()} loading={comment.pending} onClick={() => comment.run()}>
                {t.send}
              </Button>
            </div>
          </>
        )}
      </div>
    </Panel>
  );
}

export function Attachments({ order }: { order: Order }): ReactNode {
  const { user } = useAccess();
  const writes = order.actions.includes('attach');
  const path = `/v1/orders/${encodeURIComponent(order.id)}/attachments`;
  const add = writes && (
    <DialogButton
      label={common.add}
      button={{ size: 'small' }}
      title={t.attach}
      done={t.attached}
      onSubmit={({ file }: { file: File }) => upload(path, file, { file_name: file.name })}
    >
      <Form.Item name="file" label={words.file} rules={fileRules()}>
        <FilePicker />
      </Form.Item>
    </DialogButton>
  );
  if (!writes && order.attachments.length === 0) return null;
  return (
    <Panel title={t.attachments} actions={add}>
      {order.attachments.length === 0 && <span className="muted">{common.none}</span>}
      {order.attachments.map(({ id, file_name: name, size_bytes: size, user: author }) => (
        <div key={id} className="row">
          <a className="truncate" href={`${path}/${id}`} download>
            {name}
          </a>
          <small className="muted spacer">{bytes(size)}</small>
          {writes && author === user && (
            <DialogButton
              danger
              label={common.remove}
              button={{ size: 'small', type: 'text' }}
              title={t.removeTitle(name)}
              done={did.remove(name)}
              onSubmit={() =>
                http.DELETE('/v1/orders/{order}/attachments/{id}', { params: { path: { order: order.id, id } } })
              }
            />
          )}
        </div>
      ))}
    </Panel>
  );
}
