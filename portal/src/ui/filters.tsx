/** Filter controls whose values are query parameters of the address. Put them in a `<div className="toolbar">`. */

import { SearchOutlined } from '@ant-design/icons';
import { Input, Select } from 'antd';
import { useEffect, useRef, useState, type ReactNode } from 'react';
import { useQueryParams } from './url';

const TYPING_MS = 250;

export function SearchFilter({ name, label }: { name: string; label: string }): ReactNode {
  const [params, change] = useQueryParams();
  // What was typed and is not in the address yet.
  const [draft, setDraft] = useState<string>();
  const timer = useRef<number>(undefined);
  useEffect(() => () => clearTimeout(timer.current), []);
  const value = params[name] ?? '';
  if (draft === value) setDraft(undefined);

  const type = (text: string): void => {
    setDraft(text);
    clearTimeout(timer.current);
    timer.current = window.setTimeout(() => change({ [name]: text }), TYPING_MS);
  };
  return (
    <Input
      className="search-filter"
      type="search"
      aria-label={label}
      placeholder={label}
      prefix={<SearchOutlined aria-hidden />}
      value={draft ?? value}
      onChange={(event) => type(event.target.value)}
    />
  );
}

interface SelectFilterProps {
  name: string;
  label: string;
  options: { value: string; label: string }[];
  /** The value while the address has none. Without one, the filter can be cleared. */
  fallback?: string;
}

export function SelectFilter({ name, label, options, fallback }: SelectFilterProps): ReactNode {
  const [params, change] = useQueryParams();
  return (
    <Select<string>
      className="select-filter"
      aria-label={label}
      placeholder={label}
      prefix={(params[name] ?? fallback) && <span className="muted">{label}</span>}
      allowClear={fallback === undefined}
      showSearch={options.length > 8 && { optionFilterProp: 'label' }}
      popupMatchSelectWidth={false}
      options={options}
      value={params[name] ?? fallback}
      onChange={(value) => change({ [name]: value })}
    />
  );
}
