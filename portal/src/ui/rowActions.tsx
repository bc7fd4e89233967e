import type { ButtonProps } from 'antd';
import type { ReactNode } from 'react';
import { common } from '@/i18n/common';
import type { Column } from './DataTable';

/** The look of a button in a table's row. Only its dialog shows that it is destructive. */
export const IN_ROW: ButtonProps = { size: 'small', danger: false };

/** A table's last column, with the buttons of each row. */
export function actionsColumn<Row>(buttons: (row: Row) => ReactNode): Column<Row> {
  return {
    title: common.actions,
    align: 'right',
    cell: (row) => <div className="row row-actions">{buttons(row)}</div>,
  };
}
