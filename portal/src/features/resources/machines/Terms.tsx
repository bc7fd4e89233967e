/** The terms on which a pool of this region rents machines, and the dialog that changes them. */

import { Checkbox, Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { api, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { Facts, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';

const t = texts({
  title: ['Machine terms', '主机出租条件'],
  effect: ['Existing machines keep their prices.', '现有主机的价格不变。'],
  guests: ['Other regions may rent machines', '允许其他区域租用主机'],
  chargeStopped: ['A stopped machine costs the full price', '关机后仍全额计费'],
  images: ['Images', '镜像'],
  imagesHelp: [
    'One a line, as NAME or NAME=PLATFORM_IMAGE. Other regions can boot only these and the default.',
    '每行一个，格式为“名称”或“名称=平台镜像”。其他区域只能使用这些镜像和默认镜像。',
  ],
  defaultImage: ['Default image', '默认镜像'],
  adapterDefault: ["The adapter's default", '适配器默认镜像'],
  login: ['Login user', '登录用户'],
  networks: ['Networks', '网络'],
  networksHelp: [
    'One a line, such as 10.20.0.0/16. ssh and port-forward connect only into these.',
    '每行一个，例如 10.20.0.0/16。ssh 和端口转发只连接这些网络。',
  ],
  firstAddresses: ["Each machine's first addresses", '各主机最初的地址'],
  saved: ['The terms are saved', '条款已保存'],
});

type Terms = Schema['MachineTerms'];

/** The terms as the form has them, with a line for each image and network. */
interface Values {
  guests: boolean;
  charge_stopped: boolean;
  images: string;
  default_image: string;
  login: string;
  networks: string;
}

function valuesOf(terms: Terms): Values {
  const { guests = false, charge_stopped = false, images = {}, default_image, login = '', networks = [] } = terms;
  const listed = Object.entries(images).map(([name, image]) => (name === image ? name : `${name}=${image}`));

  return {
    guests,
    charge_stopped,
    images: listed.join('\n'),
    default_image: default_image ?? '',
    login,
    networks: networks.join('\n'),
  };
}

function lines(text: string): string[] {
  return text.split('\n').flatMap((line) => line.trim() || []);
}

function imagesIn(text: string): [name: string, image: string][] {
  return lines(text).map((line) => {
    const at = line.indexOf('=');
    return at < 0 ? [line, line] : [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}

function change(before: Values, after: Values): Schema['MachineTermsChange'] {
  // An image that is still listed overrides its removal.
  const removals = imagesIn(before.images).map(([name]) => [name, null] as const);

  return {
    ...after,
    images: Object.fromEntries<string | null>([...removals, ...imagesIn(after.images)]),
    default_image: after.default_image.trim(),
    networks: lines(after.networks),
  };
}

function Edit({ pool, values }: { pool: string; values: Values }): ReactNode {
  return (
    <DialogButton<Values, unknown>
      label={common.edit}
      title={t.title}
      confirm={common.save}
      description={t.effect}
      initialValues={values}
      done={t.saved}
      onSubmit={(edited) =>
        http.PATCH('/v1/pools/{pool}/machines', { params: { path: { pool } }, body: change(values, edited) })
      }
    >
      <Form.Item name="guests" valuePropName="checked">
        <Checkbox>{t.guests}</Checkbox>
      </Form.Item>
      <Form.Item name="charge_stopped" valuePropName="checked">
        <Checkbox>{t.chargeStopped}</Checkbox>
      </Form.Item>
      <Form.Item name="images" label={t.images} extra={t.imagesHelp}>
        <Input.TextArea rows={3} className="mono" spellCheck={false} />
      </Form.Item>
      <div className="fields">
        <Form.Item name="default_image" label={t.defaultImage}>
          <Input autoComplete="off" placeholder={t.adapterDefault} />
        </Form.Item>
        <Form.Item name="login" label={t.login} rules={required()}>
          <Input autoComplete="off" spellCheck={false} />
        </Form.Item>
      </div>
      <Form.Item name="networks" label={t.networks} extra={t.networksHelp}>
        <Input.TextArea rows={2} className="mono" spellCheck={false} />
      </Form.Item>
    </DialogButton>
  );
}

function facts(values: Values): ReactNode {
  return (
    <Facts
      items={[
        [t.guests, values.guests ? common.yes : common.no],
        [t.chargeStopped, values.charge_stopped ? common.yes : common.no],
        [t.defaultImage, values.default_image || t.adapterDefault],
        [t.login, values.login],
        [t.networks, lines(values.networks).join(', ') || t.firstAddresses],
        [t.images, lines(values.images).join(', ') || common.none, 'line'],
      ]}
    />
  );
}

/** Renders nothing unless the pool's adapter provisions machines. */
export function MachineTerms({ pool, backend }: { pool: string; backend?: string | null }): ReactNode {
  const { can } = useAccess();
  const adapters = api.useQuery('get', '/v1/adapters', { params: { query: { limit: 1000 } } });
  const enabled = adapters.data?.items.some(({ name, provisions }) => name === backend && provisions) ?? false;
  const terms = api.useQuery('get', '/v1/pools/{pool}/machines', { params: { path: { pool } } }, { enabled });
  if (!enabled) return null;

  return (
    <Panel title={t.title} actions={can('pools') && terms.data && <Edit pool={pool} values={valuesOf(terms.data)} />}>
      <Loaded query={terms}>{(loaded) => facts(valuesOf(loaded))}</Loaded>
    </Panel>
  );
}
