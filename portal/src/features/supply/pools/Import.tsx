/** Imports pools from a spreadsheet, after a preview of the changes or the errors. */

import { DownloadOutlined } from '@ant-design/icons';
import { useMutation } from '@tanstack/react-query';
import { Alert, Button, Checkbox, Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import type { Schema } from '@/api/client';
import { ApiError } from '@/api/error';
import { useAccess } from '@/api/session';
import { upload } from '@/api/upload';
import { texts } from '@/i18n';
import { Rows } from '@/ui/DataTable';
import { download } from '@/ui/download';
import { FilePicker } from '@/ui/FilePicker';
import { required } from '@/ui/forms';
import { Page, Panel } from '@/ui/Page';
import { ErrorAlert } from '@/ui/states';
import template from '../../../../../node/capacity/import/template.csv?raw';
import { words } from '../shared';
import { Changes, Notes } from './Changes';
import { RuleFields, UnknownColumns } from './ImportRules';
import { ImportTotals } from './ImportTotals';
import { names } from './labels';

const t = texts({
  title: ['Import a spreadsheet', '表格导入'],
  description: [
    'CSV or xlsx with English or Chinese headers, one server class a row. All rows are imported, or none.',
    '支持中英文表头的 CSV 或 xlsx，每行一种服务器规格。要么全部导入，要么都不导入。',
  ],
  template: ['Example file', '下载示例'],
  defaults: ['Used if the file names none', '文件中未填写时使用'],
  currency: ['Currency', '币种'],
  sheet: ['Sheet', '工作表'],
  summary: [
    (rows: number, pools: number) => `Rows: ${rows}. Pools to add or change: ${pools}.`,
    (rows: number, pools: number) => `共 ${rows} 行，将新增或修改 ${pools} 个资源池。`,
  ],
  apply: ['Import', '导入'],
  imported: ['The file was imported.', '文件已导入。'],
  held: ['The changes wait for a review.', '变更已提交审核。'],
  show: ['Show', '查看'],
  errors: ['The file has errors', '文件有误'],
  errorsHelp: [
    'Nothing was imported. Correct the file and choose it again, or fill in the fields above.',
    '未导入任何内容。请修改文件后重新选择，或填写上方的字段。',
  ],
  questions: ['Are these values right?', '请确认以下数值是否正确'],
  questionsHelp: ['They are unusual. Nothing was imported.', '这些数值不常见。未导入任何内容。'],
  accept: ['They are right', '确认无误'],
  place: ['Place', '位置'],
  problem: ['Problem', '问题'],
});

interface Values {
  file: File;
  backend?: string;
  partner?: string;
  currency?: string;
  sheet?: string;
  map?: string;
  set?: string;
  only?: string;
  review?: boolean;
  confirm?: boolean;
}

function post({ file, ...query }: Values, dry_run: boolean): Promise<Schema['ImportReport']> {
  return upload('/v1/pool-definitions:import', file, { ...query, dry_run, file_name: file.name });
}

function Errors({
  error,
  onlyQuestions,
  onConfirm,
}: {
  error: unknown;
  onlyQuestions: boolean;
  onConfirm: () => void;
}): ReactNode {
  const problems = error instanceof ApiError ? error.problem.field_errors : undefined;
  if (!problems?.length) return <ErrorAlert error={error} />;
  const [title, help] = onlyQuestions ? [t.questions, t.questionsHelp] : [t.errors, t.errorsHelp];
  return (
    <Panel
      title={title}
      description={help}
      actions={onlyQuestions && <Button onClick={onConfirm}>{t.accept}</Button>}
      flush
    >
      <Rows
        label={title}
        rows={problems}
        rowKey={(row) => row.field + row.message}
        empty={null}
        columns={[
          { title: t.place, width: '25%', wrap: true, cell: (row) => <span lang="en">{row.field}</span> },
          { title: t.problem, wrap: true, cell: (row) => <span lang="en">{row.message}</span> },
        ]}
      />
    </Panel>
  );
}

export default function Import(): ReactNode {
  const { can } = useAccess();
  // A file that passes once it is confirmed has only questions.
  const confirmed = useMutation({ mutationFn: (values: Values) => post({ ...values, confirm: true }, true) });
  const preview = useMutation({
    mutationFn: (values: Values) => post(values, true),
    onMutate: () => confirmed.reset(),
    onError: (_, values) => confirmed.mutate(values),
  });
  const apply = useMutation({ mutationFn: (values: Values) => post(values, false) });
  const [form] = Form.useForm<Values>();
  // A confirmation lasts only until the next change, which may raise other questions.
  const check = (more?: Partial<Values>): void => {
    apply.reset();
    preview.mutate({ ...form.getFieldsValue(), ...more });
  };
  const edited = (changed: Partial<Values>): void => {
    apply.reset();
    if (changed.file) check();
    // Errors stay while the user corrects them, but an outdated preview must not be imported.
    else if (!preview.isError) preview.reset();
  };
  const map = (rule: string): void => {
    form.setFieldValue('map', [form.getFieldsValue().map?.trim(), rule].filter(Boolean).join('\n'));
    check();
  };
  const result = apply.data ?? preview.data;
  const changes = result?.pools.filter((pool) => pool.action !== 'none').length ?? 0;
  const confirm = preview.isSuccess && !apply.isSuccess && (
    <Button
      type="primary"
      disabled={changes === 0}
      loading={apply.isPending}
      onClick={() => apply.mutate(preview.variables)}
    >
      {t.apply}
    </Button>
  );
  const example = (
    <Button icon={<DownloadOutlined aria-hidden />} onClick={() => download('pools.csv', template, 'text/csv')}>
      {t.template}
    </Button>
  );
  const submission = apply.data?.submission;

  return (
    <Page title={t.title} description={t.description} actions={example}>
      <Panel>
        <Form form={form} layout="vertical" onValuesChange={edited} onFinish={() => check()}>
          <Form.Item name="file" label={words.file} rules={required()}>
            <FilePicker accept=".csv,.tsv,.txt,.xlsx" />
          </Form.Item>
          <div className="fields">
            <Form.Item name="backend" label={words.backend}>
              <Input placeholder={t.defaults} />
            </Form.Item>
            {can('pools') && (
              <Form.Item name="partner" label={words.partner}>
                <Input placeholder={t.defaults} />
              </Form.Item>
            )}
            <Form.Item name="currency" label={t.currency}>
              <Input placeholder={t.defaults} />
            </Form.Item>
            <Form.Item name="sheet" label={t.sheet}>
              <Input />
            </Form.Item>
          </div>
          <RuleFields />
          <div className="row">
            <Button htmlType="submit" loading={preview.isPending}>
              {names.preview}
            </Button>
            <Form.Item name="review" valuePropName="checked" noStyle>
              <Checkbox>{names.review}</Checkbox>
            </Form.Item>
          </div>
        </Form>
      </Panel>
      {apply.isSuccess && (
        <Alert
          type="success"
          showIcon
          title={submission ? t.held : t.imported}
          action={<Link to={submission ? `/supply/submissions/${submission}` : '/supply/pools'}>{t.show}</Link>}
        />
      )}
      <Errors
        error={preview.error ?? apply.error}
        onlyQuestions={confirmed.isSuccess}
        onConfirm={() => check({ ...preview.variables, confirm: true })}
      />
      {result && <ImportTotals totals={result.totals} />}
      {result && !apply.isSuccess && <UnknownColumns unknown={result.unknown_headers} onMap={map} />}
      <Notes notes={result?.notes} />
      {result && !apply.isSuccess && (
        <Panel title={names.preview} description={t.summary(result.rows, changes)} actions={confirm} flush>
          <Changes pools={result.pools} />
        </Panel>
      )}
    </Page>
  );
}
