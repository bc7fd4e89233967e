/** The terms and states of adapters. */

import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { enumeration } from '@/ui/enumeration';

export const w = texts({
  adapters: ['Adapters', '适配器'],
  backend: ['Backend', '后端'],
  origin: ['Source', '来源'],
  pools: ['Pools', '资源池'],
  version: ['Version', '版本'],
});

const states = enumeration({
  ready: ['Ready', '就绪', 'success'],
  not_ready: ['Not ready', '未就绪', 'danger'],
  idle: ['Idle', '空闲'],
  starting: ['Starting', '启动中', 'accent'],
  quarantined: ['Quarantined', '已隔离', 'danger'],
});

export function health({ state, ready }: Pick<Schema['AdapterView'], 'state' | 'ready'>): ReactNode {
  return states.status(state && state !== 'running' ? state : ready ? 'ready' : 'not_ready');
}

export const adapterOrigin = labels({
  built_in: ['Built in', '内置'],
  configured: ['Plugin in the configuration', '配置文件中的插件'],
  registered: ['Registered plugin', '运行时注册的插件'],
});
