/** Lets the user hide columns of a wide table. The browser remembers that for each table. */

import { BorderOutlined, CheckSquareOutlined, TableOutlined } from '@ant-design/icons';
import { Button, Dropdown } from 'antd';
import { useState, type ReactNode } from 'react';
import { texts } from '@/i18n';
import { withStorage } from '@/store';

const t = texts({
  columns: ['Columns', '选择列'],
  hidden: [(count: number) => `Columns (${count} hidden)`, (count: number) => `选择列（已隐藏 ${count} 列）`],
});

/** The titles of the hidden columns, so that a column which appears later is shown. */
export function useHiddenColumns(table: string): [string[], (titles: string[]) => void] {
  const key = `causeway.columns ${table}`;
  const [hidden, setHidden] = useState(
    () => withStorage('localStorage', (storage) => JSON.parse(storage.getItem(key) ?? '[]') as string[]) ?? [],
  );

  const hide = (titles: string[]): void => {
    setHidden(titles);
    withStorage('localStorage', (storage) => storage.setItem(key, JSON.stringify(titles)));
  };
  return [hidden, hide];
}

interface ColumnChooserProps {
  titles: string[];
  hidden: string[];
  onChange: (hidden: string[]) => void;
}

export function ColumnChooser({ titles, hidden, onChange }: ColumnChooserProps): ReactNode {
  const count = titles.filter((title) => hidden.includes(title)).length;
  const [open, setOpen] = useState(false);

  const items = [...new Set(titles)].map((title) => ({
    key: title,
    label: title,
    role: 'menuitemcheckbox',
    'aria-checked': !hidden.includes(title),
    icon: hidden.includes(title) ? <BorderOutlined aria-hidden /> : <CheckSquareOutlined aria-hidden />,
    onClick: () => onChange(hidden.includes(title) ? hidden.filter((other) => other !== title) : [...hidden, title]),
  }));
  return (
    <div className="column-chooser">
      <Dropdown
        trigger={['click']}
        autoFocus
        menu={{ items, className: 'column-list' }}
        open={open}
        // It stays open for the next choice.
        onOpenChange={(next, { source }) => source === 'trigger' && setOpen(next)}
      >
        <Button type="text" size="small" icon={<TableOutlined aria-hidden />} aria-haspopup="menu">
          {count > 0 ? t.hidden(count) : t.columns}
        </Button>
      </Dropdown>
    </div>
  );
}
