import { CheckOutlined, CopyOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import { useState, type ReactNode } from 'react';
import { common } from '@/i18n/common';

async function copy(text: string, near: Element): Promise<void> {
  if (window.isSecureContext) return navigator.clipboard.writeText(text);
  // The clipboard API needs HTTPS. The field goes next to the button because a dialog traps the focus.
  const field = document.createElement('textarea');
  field.value = text;
  near.after(field);
  field.select();
  document.execCommand('copy');
  field.remove();
}

export function CopyButton({ text }: { text: string }): ReactNode {
  const [copied, setCopied] = useState(false);
  const label = copied ? common.copied : common.copy;
  return (
    <Button
      type="text"
      size="small"
      aria-label={label}
      title={label}
      icon={copied ? <CheckOutlined aria-hidden /> : <CopyOutlined aria-hidden />}
      onBlur={() => setCopied(false)}
      onClick={(event) => void copy(text, event.currentTarget).then(() => setCopied(true))}
    />
  );
}

/** A command, document or secret, with a button that copies it. */
export function CodeBlock({ text }: { text: string }): ReactNode {
  return (
    <div className="code-block">
      <pre tabIndex={0}>{text}</pre>
      <CopyButton text={text} />
    </div>
  );
}
