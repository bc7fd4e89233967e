import { CloudServerOutlined, DesktopOutlined, TagsOutlined } from '@ant-design/icons';
import { lazy } from 'react';
import type { Access } from '@/api/session';
import type { Section } from '@/app/section';

const reads = (access: Access): boolean => access.can('catalog');
const writes = (access: Access): boolean => access.can('identifiers');
/** Others find the identifiers and the dictionary through a link on the page of prices. */
const manages = (access: Access): boolean => writes(access) || access.can('inspect');
const form = lazy(() => import('./identifiers/IdentifierForm'));

export const machines: Section = {
  label: ['Machines', '主机'],
  icon: DesktopOutlined,
  pages: [
    {
      path: '/resources/machines',
      label: ['Machines', '主机'],
      allowed: ({ can, canAnywhere }) => canAnywhere('machines') || canAnywhere('submit') || can('inspect'),
      component: lazy(() => import('./machines/Machines')),
    },
  ],
};

export const prices: Section = {
  label: ['Prices', '价格'],
  icon: TagsOutlined,
  pages: [
    { path: '/resources', label: ['Prices', '价格'], allowed: reads, component: lazy(() => import('./Capacity')) },
    { path: '/resources/pools/:region/:pool', allowed: reads, component: lazy(() => import('./Pool')) },
  ],
};

export const resources: Section = {
  label: ['Resources', '资源'],
  icon: CloudServerOutlined,
  pages: [
    {
      path: '/resources/identifiers',
      label: ['Identifiers', '算力标识'],
      allowed: reads,
      isListed: manages,
      component: lazy(() => import('./identifiers/Identifiers')),
    },
    { path: '/resources/identifiers/decode', allowed: reads, component: lazy(() => import('./identifiers/Decode')) },
    { path: '/resources/identifiers/new', allowed: writes, component: form },
    { path: '/resources/identifiers/:key', allowed: reads, component: lazy(() => import('./identifiers/Identifier')) },
    { path: '/resources/identifiers/:key/revise', allowed: writes, component: form },
    {
      path: '/resources/dictionary',
      label: ['Dictionary', '数据字典'],
      allowed: reads,
      isListed: manages,
      component: lazy(() => import('./Dictionary')),
    },
  ],
};
