/** Registers or revises an identifier by its fields. The node encodes them for a preview first. */

import { DeleteOutlined, PlusOutlined } from '@ant-design/icons';
import { useMutation, useQuery } from '@tanstack/react-query';
import { AutoComplete, Button, Form, Input, Select } from 'antd';
import { type ReactNode } from 'react';
import { useNavigate, useParams } from 'react-router';
import { api, body, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { Page, Panel } from '@/ui/Page';
import { RequestForm } from '@/ui/RequestForm';
import { Loaded } from '@/ui/states';
import { nameOf, useTable, type Entry, type Table } from '../codes';
import { Anatomy } from './Anatomy';
import { fieldLabel, partLabel } from './segments';

const t = texts({
  register: ['Register an identifier', '注册算力标识'],
  revise: ['Revise the identifier', '修订算力标识'],
  reviseHelp: ['Fields that determine the key cannot change.', '决定标识键的字段不可修改。'],
  back: ['Identifiers', '算力标识'],
  preview: ['Preview', '预览'],
  submit: ['Register', '注册'],
  addChip: ['Add a chip model', '添加芯片型号'],
  quantity: ['Quantity', '数量'],
  pathHelp: ['Optional. It narrows the identifier to a node or a chip.', '可选，用于将标识限定到某个节点或芯片。'],
});

type Fields = Schema['CpiFields'];

interface CodeProps {
  table: Table;
  keep?: (entry: Entry) => boolean;
  disabled?: boolean;
}

function CodeSelect({ table, keep = () => true, ...select }: CodeProps): ReactNode {
  const entries = useTable(table).data?.filter((entry) => !entry.valid_to && keep(entry));
  const options = entries?.map((entry) => ({ value: entry.code, label: `${nameOf(entry)} (${entry.code})` }));
  return (
    <Select {...select} showSearch={{ optionFilterProp: 'label' }} popupMatchSelectWidth={false} options={options} />
  );
}

function Chips({ locked }: { locked: boolean }): ReactNode {
  return (
    <Form.List name="chips">
      {(rows, { add, remove }) => (
        <>
          {rows.map(({ key, name }) => (
            <div key={key} className="fields">
              <Form.Item name={[name, 'model']} label={fieldLabel('chip_model')} rules={required()}>
                <CodeSelect table="chips" keep={(chip) => chip.kind !== 'CPU'} disabled={locked} />
              </Form.Item>
              <NumberField name={[name, 'count']} label={t.quantity} required min={1} decimals={0} />
              <Form.Item label=" ">
                <Button icon={<DeleteOutlined aria-hidden />} disabled={locked} onClick={() => remove(name)}>
                  {common.remove}
                </Button>
              </Form.Item>
            </div>
          ))}
          {!locked && rows.length < 4 && (
            <Button icon={<PlusOutlined aria-hidden />} onClick={() => add()}>
              {t.addChip}
            </Button>
          )}
        </>
      )}
    </Form.List>
  );
}

/** Drops what was left empty, so that the node applies its defaults. */
function filled<T extends object>(values: T): T {
  return Object.fromEntries(Object.entries(values).filter(([, value]) => value !== '' && value != null)) as T;
}

function Editor({
  initial,
  enterprises,
  current,
}: {
  initial: Partial<Fields>;
  enterprises: string[];
  current?: Schema['IdentifierView'];
}): ReactNode {
  const [form] = Form.useForm<Fields>();
  const navigate = useNavigate();
  const locked = current !== undefined;
  const preview = useMutation({
    mutationFn: async (values: Fields) => {
      const path = values.path && filled(values.path);
      const fields = filled({ ...initial, ...values, path: path && Object.keys(path).length > 0 ? path : undefined });
      const { cpi } = await body(http.POST('/v1/identifiers:encode', { body: fields }));
      return body(http.POST('/v1/identifiers:decode', { body: { cpi } }));
    },
  });
  const save = useMutation({
    mutationFn: (cpi: string) =>
      body(
        current
          ? http.PUT('/v1/identifiers/{key}', {
              params: { path: { key: current.key }, header: { 'If-Match': `"${current.revision}"` } },
              body: { cpi },
            })
          : http.POST('/v1/identifiers', { body: { cpi } }),
      ),
    onSuccess: ({ key }) => navigate(`/resources/identifiers/${key}`),
  });
  const field = (name: string | string[], control: ReactNode, needed = true): ReactNode => (
    <Form.Item name={name} label={fieldLabel([name].flat().at(-1) ?? '')} rules={needed ? required() : []}>
      {control}
    </Form.Item>
  );
  const count = (name: string): ReactNode => (
    <NumberField name={name} label={fieldLabel(name)} required min={1} decimals={0} />
  );
  const edited = (): void => [preview, save].forEach((mutation) => mutation.reset());

  const buttons = (
    <div className="row">
      <Button type={preview.data ? 'default' : 'primary'} htmlType="submit" loading={preview.isPending}>
        {t.preview}
      </Button>
      {preview.data && (
        <Button type="primary" loading={save.isPending} onClick={() => save.mutate(preview.data.cpi)}>
          {current ? common.save : t.submit}
        </Button>
      )}
    </div>
  );
  return (
    <RequestForm
      form={form}
      className="stack"
      initialValues={initial}
      onValuesChange={edited}
      onFinish={preview.mutate}
      error={save.error ?? preview.error}
      footer={buttons}
    >
      <Panel title={partLabel('x')}>
        <div className="fields">
          {field('enterprise', <AutoComplete options={enterprises.map((value) => ({ value }))} disabled={locked} />)}
          {field('industry', <CodeSelect table="industries" />)}
          {field('city', <CodeSelect table="cities" disabled={locked} />)}
          {field('zone', <Input disabled={locked} />)}
        </div>
      </Panel>
      <Panel title={partLabel('y')}>
        <div className="fields">
          {field('resource_type', <CodeSelect table="resource_types" disabled={locked} />)}
          {field('service_type', <CodeSelect table="service_types" disabled={locked} />)}
          {field('capacity', <Input placeholder="15824 TFLOPS FP16" />, false)}
          {field('storage', <Input placeholder="60 TB" />, false)}
          {field('bandwidth', <Input placeholder="100 Gbps" />, false)}
        </div>
        <Chips locked={locked} />
      </Panel>
      <Panel title={partLabel('server')}>
        <div className="fields">
          {field('server_type', <CodeSelect table="server_types" disabled={locked} />)}
          {field('cpu_model', <CodeSelect table="chips" keep={(chip) => chip.kind === 'CPU'} disabled={locked} />)}
          {count('cores')}
          {field('memory', <Input placeholder="2048 GiB" />, false)}
          {field('server_storage', <Input placeholder="30 TB" />, false)}
          {count('servers')}
        </div>
      </Panel>
      <Panel title={partLabel('z')} description={t.pathHelp}>
        <div className="fields">
          {field(['path', 'address'], <Input placeholder="N0A1C2D3" />, false)}
          {field(['path', 'chip_type'], <Input placeholder="ANY" disabled={locked} />, false)}
          {field(['path', 'chip_model'], <Input placeholder="ANY" disabled={locked} />, false)}
          {field(['path', 'chip_uid'], <Input placeholder="ANY" disabled={locked} />, false)}
        </div>
      </Panel>
      {preview.data && (
        <Panel title={t.preview}>
          <Anatomy description={preview.data.description} />
        </Panel>
      )}
    </RequestForm>
  );
}

function Register(): ReactNode {
  const { region } = useAccess();
  return (
    <Loaded query={api.useQuery('get', '/v1/members/{member}', { params: { path: { member: region } } })}>
      {({ enterprise_codes: enterprises, city }) => (
        <Editor
          enterprises={enterprises}
          initial={{ enterprise: enterprises[0], city, zone: 'A01', service_type: 'JB' }}
        />
      )}
    </Loaded>
  );
}

function Revise({ id }: { id: string }): ReactNode {
  // Read once, so that saving conflicts with a revision that was written in the meantime.
  const query = useQuery({
    queryKey: ['revise', id],
    queryFn: async () => {
      const current = await body(http.GET('/v1/identifiers/{key}', { params: { path: { key: id } } }));
      return { current, ...(await body(http.POST('/v1/identifiers:decode', { body: { cpi: current.cpi } }))) };
    },
    staleTime: 'static',
    gcTime: 0,
  });
  return (
    <Loaded query={query}>
      {({ current, fields }) => <Editor enterprises={[]} initial={fields} current={current} />}
    </Loaded>
  );
}

export default function IdentifierForm(): ReactNode {
  const { key } = useParams();
  const back = key
    ? { to: `/resources/identifiers/${key}`, label: key }
    : { to: '/resources/identifiers', label: t.back };
  return (
    <Page title={key ? t.revise : t.register} description={key && t.reviseHelp} back={back}>
      {key ? <Revise id={key} /> : <Register />}
    </Page>
  );
}
