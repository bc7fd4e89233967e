import { Tabs } from 'antd';
import type { ReactNode } from 'react';
import { useNavigate } from 'react-router';
import { useQueryParams } from './url';

interface Tab {
  key: string;
  label: ReactNode;
  children: ReactNode;
}

/** Tabs whose choice is `?tab=`. Switching drops the other parameters. `false` is a tab that this user does not get. */
export function UrlTabs({ tabs }: { tabs: (Tab | false)[] }): ReactNode {
  const [params] = useQueryParams();
  const navigate = useNavigate();
  const shown = tabs.filter((tab) => tab !== false);
  const current = shown.find(({ key }) => key === params.tab) ?? shown[0];
  if (shown.length < 2) return current?.children;
  return (
    <Tabs
      activeKey={current?.key}
      items={shown.map((tab) => ({ ...tab, children: tab === current && <div className="stack">{tab.children}</div> }))}
      onChange={(key) => void navigate({ search: key === shown[0]?.key ? '' : `tab=${key}` })}
    />
  );
}
