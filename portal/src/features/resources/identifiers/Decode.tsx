/** Decodes any identifier, registered or not. */

import { Input } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api } from '@/api/client';
import { texts } from '@/i18n';
import { Page, Panel } from '@/ui/Page';
import { ErrorAlert, Loading, Notice } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { Anatomy } from './Anatomy';
import { namesChip } from './ResolvedChip';

const t = texts({
  title: ['Decode an identifier', '解析算力标识'],
  back: ['Identifiers', '算力标识'],
  text: ['Identifier', '算力标识'],
  decode: ['Decode', '解析'],
  paste: ['Paste an identifier', '请粘贴算力标识'],
  pasteHelp: ['It begins with cpi: and need not be registered.', '标识以 cpi: 开头，无需事先注册。'],
  find: ['Look it up', '查找该标识'],
});

export default function Decode(): ReactNode {
  const [{ cpi = '' }, change] = useQueryParams();
  const { data, error } = api.useQuery('post', '/v1/identifiers:decode', { body: { cpi } }, { enabled: cpi !== '' });
  return (
    <Page title={t.title} back={{ to: '/resources/identifiers', label: t.back }}>
      <Input.Search
        autoFocus
        aria-label={t.text}
        placeholder="cpi:1:…"
        defaultValue={cpi}
        enterButton={t.decode}
        // Mail and chat wrap long identifiers.
        onSearch={(text) => change({ cpi: text.replace(/\s/g, '') })}
      />
      <ErrorAlert error={error} />
      {!error && (
        <Panel
          actions={
            data && (
              <Link to={`/resources/identifiers?state=all&q=${namesChip(cpi) ? encodeURIComponent(cpi) : data.key}`}>
                {t.find}
              </Link>
            )
          }
        >
          {data ? (
            <Anatomy description={data.description} />
          ) : cpi ? (
            <Loading />
          ) : (
            <Notice title={t.paste}>{t.pasteHelp}</Notice>
          )}
        </Panel>
      )}
    </Page>
  );
}
