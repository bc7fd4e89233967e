import { Fragment, type ReactNode } from 'react';
import { texts } from '@/i18n';
import { TabLinks } from './TabLinks';
import { useQueryParams } from './url';

const t = texts({ views: ['Views of this page', '本页视图'] });

interface Tab {
  key: string;
  label: ReactNode;
  children: ReactNode;
}

/** `TabLinks` with the current tab's content below them. `false` is a tab that this user does not get. */
export function UrlTabs({ tabs }: { tabs: (Tab | false)[] }): ReactNode {
  const [params] = useQueryParams();
  const shown = tabs.filter((tab) => tab !== false);
  const current = shown.find(({ key }) => key === params.tab) ?? shown[0];
  if (!current) return null;
  return (
    <>
      {shown.length > 1 && <TabLinks label={t.views} current={current.key} tabs={shown} />}
      <Fragment key={current.key}>{current.children}</Fragment>
    </>
  );
}
