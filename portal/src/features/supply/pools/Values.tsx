import type { ReactNode } from 'react';
import { Link } from 'react-router';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import type { Column } from '@/ui/DataTable';
import { MISSING } from '@/ui/format';
import { Time } from '@/ui/Time';
import { definitionPath, words } from '../shared';
import { fieldLabel, sourceLabel } from './labels';

const t = texts({
  field: ['Field', '字段'],
  used: ['Value in use', '采用的值'],
  overruled: ['Overruled', '未采用的值'],
});

type Value = Schema['ClassValue'];

function sourced({ value, source, author, at }: Schema['SourcedValue']): ReactNode {
  return (
    <div key={source} className="comment">
      {value}
      <small className="muted">
        {[sourceLabel(source), author].filter(Boolean).join(' · ')}
        {at && (
          <>
            {' '}
            · <Time value={at} />
          </>
        )}
      </small>
    </div>
  );
}

export function valueKey(row: Value): string {
  return [row.pool, row.server_class, row.field].join('/');
}

/** The columns of a table of values with their sources. */
export function valueColumns(withPool: boolean): (Column<Value> | false)[] {
  return [
    withPool && { title: common.pool, cell: (row) => <Link to={definitionPath(row.pool)}>{row.pool}</Link> },
    { title: words.serverClass, cell: (row) => row.server_class },
    { title: t.field, cell: (row) => fieldLabel(row.field) },
    { title: t.used, cell: (row) => sourced(row.used) },
    { title: t.overruled, cell: (row) => (row.overruled?.length ? row.overruled.map(sourced) : MISSING) },
  ];
}
