import { UploadOutlined } from '@ant-design/icons';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { bytes } from './format';

const t = texts({ choose: ['Choose a file, or drop it here', '选择文件，或将文件拖到此处'] });

interface Props {
  id?: string;
  accept?: string;
  value?: File;
  onChange?: (file: File) => void;
}

/** Picks one file. The native input covers the whole area, so it handles clicks, keys and drops. */
export function FilePicker({ id, accept, value, onChange }: Props): ReactNode {
  return (
    <span className="file-picker">
      <UploadOutlined aria-hidden />
      <span>{value ? `${value.name} (${bytes(value.size)})` : t.choose}</span>
      <input
        id={id}
        type="file"
        accept={accept}
        aria-label={id ? undefined : t.choose}
        title=""
        onChange={({ target }) => {
          if (target.files?.[0]) onChange?.(target.files[0]);
          // Lets the same file be chosen again after it was corrected.
          target.value = '';
        }}
      />
    </span>
  );
}
