import { Form, Input, Radio } from 'antd';
import type { ReactNode } from 'react';
import { useNavigate } from 'react-router';
import { http, idempotencyKey, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { required } from '@/ui/forms';
import { did } from '@/ui/outcomes';
import { leave } from '../leave';

const t = texts({
  swap: ['Swap version', '替换版本'],
  swapEffect: [
    'The new version is started and takes over the calls, while runs continue. The old one stays if the new one is unhealthy, and returns if it fails soon.',
    '新版本启动后接管调用，现有运行不受影响。新版本不健康时保留旧版本；若其随后很快故障，则自动回退。',
  ],
  kind: ['The plugin runs as', '插件形式'],
  path: ["Path on the node's machine", '节点机器上的路径'],
  pathHint: ['It must be in the folder adapters.host.plugins_dir.', '必须位于 adapters.host.plugins_dir 目录下。'],
  imageHint: ['From the same repository as the current one.', '必须与当前镜像来自同一仓库。'],
  imageId: ['Image id', '镜像 ID'],
  digestHint: ['A version with another digest is not run.', '摘要不一致的版本不会被运行。'],
  badDigest: ['Enter the 64 hexadecimal digits that sha256sum prints.', '请输入 sha256sum 输出的 64 位十六进制摘要。'],
  args: ['Arguments', '启动参数'],
  argsHint: ['One on each line. Put no secrets here.', '每行一个，请勿包含密钥。'],
  rollback: ['Roll back', '回滚'],
  rollbackEffect: [
    'The plugin returns to the version before the last swap. Runs continue.',
    '插件将恢复到上次替换前的版本，现有运行不受影响。',
  ],
  reset: ['Reset', '重置'],
  resetEffect: [
    'Its quarantine and restart delay are cleared, so that it starts again at once.',
    '解除隔离并清除重启退避，使插件立即重新启动。',
  ],
  removeEffect: [
    'The plugin and its pools are removed. This is refused while they have runs.',
    '该插件及其资源池将被删除。资源池中仍有运行时无法删除。',
  ],
  wasReset: ['The plugin is reset', '插件已重置'],
  rollingBack: ['The rollback was accepted', '已受理回滚'],
  swapping: ['The new version was accepted', '已受理新版本'],
});

const kinds = enumeration({ path: ['Program', '程序'], image: ['Container image', '容器镜像'] });

/** With or without its prefix, and with the file name that `sha256sum` appends. */
const DIGEST = /^\s*(?:sha256:)?([0-9a-f]{64})(?:\s.*)?$/i;

interface Version {
  kind: 'path' | 'image';
  source: string;
  sha256: string;
  args?: string;
}

function VersionFields(): ReactNode {
  const image = Form.useWatch<Version['kind']>('kind') === 'image';
  return (
    <>
      <Form.Item name="kind" label={t.kind}>
        <Radio.Group optionType="button" options={kinds.options()} />
      </Form.Item>
      <Form.Item
        name="source"
        label={image ? kinds.label('image') : t.path}
        extra={image ? t.imageHint : t.pathHint}
        rules={required()}
      >
        <Input spellCheck={false} />
      </Form.Item>
      <Form.Item
        name="sha256"
        label={image ? t.imageId : 'SHA-256'}
        extra={t.digestHint}
        rules={[{ required: true, pattern: DIGEST, message: t.badDigest }]}
      >
        <Input spellCheck={false} autoComplete="off" />
      </Form.Item>
      <Form.Item name="args" label={t.args} extra={t.argsHint}>
        <Input.TextArea rows={2} spellCheck={false} />
      </Form.Item>
    </>
  );
}

export function PluginActions({
  adapter,
  plugin,
}: {
  adapter: Schema['AdapterView'];
  plugin: Schema['PluginDetail'];
}): ReactNode {
  const navigate = useNavigate();
  const path = { adapter: adapter.name };
  const header = (): { 'Idempotency-Key': string } => ({ 'Idempotency-Key': idempotencyKey() });
  const title = (verb: string): string => `${verb} · ${adapter.name}`;
  const swap = ({ kind, source, sha256, args = '' }: Version): Promise<unknown> =>
    http.POST('/v1/adapters/{adapter}/swap', {
      params: { path, header: header() },
      body: {
        [kind]: source.trim(),
        sha256: sha256.replace(DIGEST, 'sha256:$1').toLowerCase(),
        args: args.split('\n').filter(Boolean),
      },
    });
  const remove = async (): Promise<void> => {
    await http.DELETE('/v1/adapters/{adapter}', { params: { path } });
    await leave(navigate, '/admin/adapters');
  };
  return (
    <>
      {adapter.origin === 'registered' && (
        <DialogButton
          danger
          label={common.remove}
          title={title(common.remove)}
          description={t.removeEffect}
          done={did.remove(adapter.name)}
          onSubmit={remove}
        />
      )}
      <DialogButton
        label={t.reset}
        title={title(t.reset)}
        description={t.resetEffect}
        done={t.wasReset}
        onSubmit={() => http.POST('/v1/adapters/{adapter}/reset', { params: { path }, body: {} })}
      />
      {plugin.previous_sha256 && (
        <DialogButton
          label={t.rollback}
          title={title(t.rollback)}
          description={t.rollbackEffect}
          done={t.rollingBack}
          onSubmit={() =>
            http.POST('/v1/adapters/{adapter}/rollback', { params: { path, header: header() }, body: {} })
          }
        />
      )}
      {plugin.sha256 && (
        <DialogButton<Version, unknown>
          label={t.swap}
          title={title(t.swap)}
          description={t.swapEffect}
          button={{ type: 'primary' }}
          initialValues={{ kind: 'path' }}
          done={t.swapping}
          onSubmit={swap}
        >
          <VersionFields />
        </DialogButton>
      )}
    </>
  );
}
