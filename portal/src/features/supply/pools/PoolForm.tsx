/** Adds or changes a pool. The fields come from the JSON Schema that the node serves. */

import { DeleteOutlined, PlusOutlined } from '@ant-design/icons';
import { useMutation, useQuery } from '@tanstack/react-query';
import { App, AutoComplete, Button, Checkbox, Form, Input, Select } from 'antd';
import { useState, type ReactNode } from 'react';
import { useNavigate, useParams } from 'react-router';
import { body, http, type Schema } from '@/api/client';
import { labels, pick, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { required } from '@/ui/forms';
import { did } from '@/ui/outcomes';
import { Page, Panel } from '@/ui/Page';
import { RequestForm } from '@/ui/RequestForm';
import { Loaded } from '@/ui/states';
import { definitionPath } from '../shared';
import { NewAttributes } from './Attributes';
import { Changes, Notes } from './Changes';
import { names, type Definition } from './labels';

const t = texts({
  add: ['Add a pool', '添加资源池'],
  edit: [(name: string) => `Edit ${name}`, (name: string) => `编辑 ${name}`],
  description: [
    'Write values as in a spreadsheet, such as 512G, 2*32 or A100-80G.',
    '可按表格中的习惯填写，如 512G、2*32、8卡 或 A100-80G。',
  ],
  addClass: ['Add a server class', '添加服务器规格'],
  example: [(value: string) => `e.g. ${value}`, (value: string) => `如 ${value}`],
  submitted: ['Nothing changes until the submission is approved', '提交获批之前不会生效'],
});

const unitLabel = labels({
  'per core-hour': ['/ core-hour', '/ 核时'],
  'per GiB-hour': ['/ GiB-hour', '/ GiB 时'],
  'per chip-hour': ['/ chip-hour', '/ 卡时'],
  servers: ['', '台'],
  cores: ['', '核'],
  chips: ['', '卡'],
  // These fields take their unit with the value.
  GiB: ['', ''],
  GB: ['', ''],
});

/** The part of JSON Schema that the form uses, with the node's extensions. */
interface FormSchema {
  title: string;
  'x-title-zh': string;
  'x-unit'?: string;
  'x-order'?: string[];
  'x-choices'?: { value: string; title: string; title_zh: string }[];
  examples?: string[];
  required?: string[];
  properties?: Record<string, FormSchema>;
  items?: FormSchema;
}

type Values = Schema['PoolForm'] & { services?: string[]; bandwidth?: string; address?: string };

function title(schema: FormSchema): string {
  return pick([schema.title, schema['x-title-zh']]);
}

function control(name: string, field: FormSchema, disabled: boolean): ReactNode {
  const placeholder = field.examples?.[0] && t.example(field.examples[0]);
  const options = field['x-choices']?.map((choice) => ({
    value: choice.value,
    label: pick([choice.title, choice.title_zh]),
  }));
  if (!options)
    return <Input placeholder={placeholder} suffix={unitLabel(field['x-unit'] ?? '')} disabled={disabled} />;
  if (name !== 'chip' && name !== 'cpu_model') return <Select allowClear options={options} />;
  // A model that the dictionary lacks can be typed.
  return (
    <AutoComplete
      placeholder={placeholder}
      options={options}
      showSearch={{
        filterOption: (text, option) => `${option?.label} ${option?.value}`.toLowerCase().includes(text.toLowerCase()),
      }}
      popupMatchSelectWidth={false}
    />
  );
}

function Fields({ schema, row, locked }: { schema: FormSchema; row?: number; locked?: string }): ReactNode {
  return (
    <div className="fields">
      {schema['x-order']?.map((name) => {
        const field = schema.properties?.[name];
        if (!field || field.items) return null;
        const needed = name === 'backend' || schema.required?.includes(name);
        return (
          <Form.Item
            key={name}
            name={row === undefined ? name : [row, name]}
            label={title(field)}
            rules={needed ? required() : []}
          >
            {control(name, field, name === locked)}
          </Form.Item>
        );
      })}
    </div>
  );
}

/** A size in the largest of the units that keeps it exact. */
function exactSize(size: number): string {
  const units = [
    ['TiB', 2 ** 40],
    ['TB', 1e12],
    ['GiB', 2 ** 30],
    ['GB', 1e9],
    ['MiB', 2 ** 20],
    ['MB', 1e6],
  ] as const;
  const [unit, factor] = units.find(([, one]) => size % one === 0) ?? ['B', 1];
  return size === 0 ? '0' : `${size / factor} ${unit}`;
}

function valuesOf({ name, definition }: Definition): Values {
  const { backend, partner, price, firmness, classes = [] } = definition;
  const decimal = (micro?: number): string | undefined =>
    micro === undefined ? micro : (micro / 1e6).toFixed(6).replace(/\.?0+$/, '');
  return {
    pool: name,
    backend,
    partner: partner ?? undefined,
    compute_class: definition.class,
    firmness,
    currency: price?.currency,
    core_price: decimal(price?.cpu_core_hour_micro),
    memory_price: decimal(price?.memory_gib_hour_micro),
    chip_price: decimal(price?.chip_hour_micro),
    carbon: definition.carbon_g_per_kwh?.toString(),
    classes: classes.map(({ name: server_class, servers, cpu_model, chip, per_server: each }) => ({
      server_class,
      servers: `${servers}`,
      cpu_model,
      cores: `${each.cpu_milli / 1000}`,
      memory: exactSize(each.memory_bytes),
      storage: exactSize(each.storage_bytes),
      chip: chip?.model,
      chips: chip ? `${each.chip_milli / 1000}` : undefined,
    })),
  };
}

function Editor({ schema, current }: { schema: FormSchema; current?: Definition }): ReactNode {
  const [form] = Form.useForm<Values>();
  const [review, setReview] = useState(false);
  const { message } = App.useApp();
  const navigate = useNavigate();
  const post = (
    { services, bandwidth, address, ...values }: Values,
    dry_run: boolean,
  ): Promise<Schema['ImportResult']> =>
    body(
      http.POST('/v1/pool-form', {
        params: { query: { dry_run, review, services: services?.join(','), bandwidth, address } },
        body: { ...values, revision: current?.revision },
      }),
    );
  const preview = useMutation({
    mutationFn: (values: Values) => post(values, true),
  });
  const save = useMutation({
    mutationFn: (values: Values) => post(values, false),
    onSuccess: ({ submission, pools }) => {
      void message.success(submission ? t.submitted : did.save(pools[0]?.pool ?? ''));
      return navigate(submission ? `/supply/submissions/${submission}` : definitionPath(pools[0]?.pool ?? ''));
    },
  });
  const classes = schema.properties?.classes;
  const item = classes?.items;
  const edited = (): void => [preview, save].forEach((mutation) => mutation.reset());

  const buttons = (
    <div className="row">
      <Button type={preview.data ? 'default' : 'primary'} htmlType="submit" loading={preview.isPending}>
        {names.preview}
      </Button>
      {preview.isSuccess && (
        <>
          <Button type="primary" loading={save.isPending} onClick={() => save.mutate(preview.variables)}>
            {common.save}
          </Button>
          <Checkbox checked={review} onChange={(event) => setReview(event.target.checked)}>
            {names.review}
          </Checkbox>
        </>
      )}
    </div>
  );
  return (
    <RequestForm
      form={form}
      className="stack"
      initialValues={current ? valuesOf(current) : { classes: [{}] }}
      onValuesChange={edited}
      onFinish={preview.mutate}
      error={save.error ?? preview.error}
      footer={buttons}
    >
      <Panel title={title(schema)}>
        <Fields schema={schema} locked={current && 'pool'} />
      </Panel>
      {classes && item && (
        <Panel title={title(classes)}>
          <Form.List name="classes">
            {(rows, { add, remove }) => (
              <div className="stack">
                {rows.map(({ key, name }) => (
                  <div key={key} className="class-fields">
                    <div className="row">
                      <h3 className="spacer">
                        {title(item)} {name + 1}
                      </h3>
                      <Button
                        type="text"
                        size="small"
                        icon={<DeleteOutlined aria-hidden />}
                        aria-label={common.remove}
                        disabled={rows.length === 1}
                        onClick={() => remove(name)}
                      />
                    </div>
                    <Fields schema={item} row={name} />
                  </div>
                ))}
                <div>
                  <Button icon={<PlusOutlined aria-hidden />} onClick={() => add({})}>
                    {t.addClass}
                  </Button>
                </div>
              </div>
            )}
          </Form.List>
        </Panel>
      )}
      {!current && <NewAttributes />}
      <Notes notes={preview.data?.notes} />
      {preview.data && (
        <Panel title={names.preview} flush>
          <Changes pools={preview.data.pools} />
        </Panel>
      )}
    </RequestForm>
  );
}

export default function PoolForm(): ReactNode {
  const { name } = useParams();
  // Read once, so that saving conflicts with a change that was made in the meantime.
  const query = useQuery({
    queryKey: ['pool-form', name],
    queryFn: async () => ({
      schema: (await body<unknown>(http.GET('/v1/pool-form'))) as FormSchema,
      current: name
        ? await body(http.GET('/v1/pool-definitions/{pool}', { params: { path: { pool: name } } }))
        : undefined,
    }),
    staleTime: 'static',
    gcTime: 0,
  });
  const back = name ? { to: definitionPath(name), label: name } : { to: '/supply/pools', label: names.title };
  return (
    <Page title={name ? t.edit(name) : t.add} description={t.description} back={back}>
      <Loaded query={query}>{(data) => <Editor key={name} {...data} />}</Loaded>
    </Page>
  );
}
