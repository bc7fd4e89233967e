import { LeftOutlined, RightOutlined } from '@ant-design/icons';
import { Button, Select, Table, type TableColumnType, type TableProps } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { ColumnChooser, useHiddenColumns } from './ColumnChooser';
import { Loaded, type Query } from './states';
import { PAGE_SIZES, useQueryParams, type Paging } from './url';

const t = texts({
  previous: ['Previous', '上一页'],
  next: ['Next', '下一页'],
  pageSize: ['Rows per page', '每页行数'],
  rows: [(count: number) => `${count} per page`, (count: number) => `每页 ${count} 行`],
});

export interface Column<Row> extends Pick<TableColumnType<Row>, 'align' | 'width' | 'sorter' | 'defaultSortOrder'> {
  title: string;
  cell: (row: Row) => ReactNode;
  /** Lets the text wrap. Other cells stay on one line. */
  wrap?: boolean;
  /** Lets the user sort by it. The key is kept in the address as `order`, with a leading `-` if descending. */
  orderBy?: string;
  /** Left out on a phone. */
  secondary?: boolean;
}

interface RowsProps<Row> extends Pick<TableProps<Row>, 'rowSelection' | 'expandable' | 'summary'> {
  /** The table's name for screen readers. */
  label: string;
  /** `false` stands for a column that this user does not get. */
  columns: (Column<Row> | false)[];
  rowKey: (row: Row) => string | number;
  /** Shown in place of a table without rows, usually a `Notice`. */
  empty: ReactNode;
}

function directionOf(key: string, order?: string): 'ascend' | 'descend' | null {
  if (order === key) return 'ascend';
  return order === `-${key}` ? 'descend' : null;
}

/** A table with more columns lets the user hide some. */
const FEW_COLUMNS = 6;

/**
 * A table of rows that are already loaded. If it is too wide it scrolls sideways, also by keyboard. Its first column stays
 * in view, and so does its last if that has the actions or an amount.
 */
export function Rows<Row extends object>(props: RowsProps<Row> & { rows: readonly Row[] }): ReactNode {
  const { label, columns, rows, empty, ...table } = props;
  const [{ order }, change] = useQueryParams();
  const [hidden, hide] = useHiddenColumns(label);
  if (rows.length === 0) return empty;

  const all = columns.filter((column) => column !== false);
  const isPinned = (column: Column<Row>): boolean =>
    column === all[0] || (column === all.at(-1) && column.align === 'right');
  const optional =
    all.length > FEW_COLUMNS ? all.filter((column) => column !== all[0] && column.title !== common.actions) : [];
  const shown = all.filter((column) => !(optional.includes(column) && hidden.includes(column.title)));

  const columnOf = (given: Column<Row>): TableColumnType<Row> => {
    const { cell, wrap, secondary, orderBy, ...column } = given;
    return {
      ...column,
      ...(orderBy && { sorter: true, sortOrder: directionOf(orderBy, order) }),
      key: orderBy ?? all.indexOf(given),
      className: [wrap && 'wrap', secondary && 'wide-only', isPinned(given) && 'pinned'].filter(Boolean).join(' '),
      render: (_value: unknown, row: Row) => cell(row),
    };
  };
  return (
    <>
      <div className="table" role="group" aria-label={label} tabIndex={0}>
        <Table<Row>
          {...table}
          size="middle"
          dataSource={rows}
          pagination={rows.length > 200 && { defaultPageSize: 100, showSizeChanger: false }}
          showSorterTooltip={false}
          onChange={(_page, _filters, sorted, { action }) => {
            if (action !== 'sort' || Array.isArray(sorted) || typeof sorted.columnKey !== 'string') return;
            change({ order: sorted.order ? `${sorted.order === 'descend' ? '-' : ''}${sorted.columnKey}` : null });
          }}
          columns={shown.map(columnOf)}
        />
      </div>
      {optional.length > 0 && (
        <ColumnChooser titles={optional.map(({ title }) => title)} hidden={hidden} onChange={hide} />
      )}
    </>
  );
}

interface DataTableProps<Row> extends RowsProps<Row> {
  query: Query<{ items: Row[]; next_page_token?: string | null }> & { isPlaceholderData?: boolean };
  paging?: Paging;
}

/** A list of the API, with its loading, empty and error states and its pager. */
export function DataTable<Row extends object>({ query, paging, ...table }: DataTableProps<Row>): ReactNode {
  const next = query.isPlaceholderData ? undefined : query.data?.next_page_token;
  const worthPaging = next || paging?.query.page_token || (query.data?.items.length ?? 0) >= Math.min(...PAGE_SIZES);
  return (
    <div aria-busy={query.isPlaceholderData}>
      <Loaded query={query}>{({ items }) => <Rows {...table} rows={items} />}</Loaded>
      {paging && worthPaging && (
        <div className="pager">
          <Select
            aria-label={t.pageSize}
            variant="borderless"
            value={paging.query.limit}
            options={PAGE_SIZES.map((value) => ({ value, label: t.rows(value) }))}
            onChange={paging.resize}
          />
          <span className="spacer" />
          <Button icon={<LeftOutlined aria-hidden />} disabled={!paging.query.page_token} onClick={paging.previous}>
            {t.previous}
          </Button>
          <Button
            icon={<RightOutlined aria-hidden />}
            iconPlacement="end"
            disabled={!next}
            onClick={() => next && paging.next(next)}
          >
            {t.next}
          </Button>
        </div>
      )}
    </div>
  );
}
