import { ApiOutlined, CodeOutlined, DatabaseOutlined, RocketOutlined } from '@ant-design/icons';
import { lazy } from 'react';
import type { Access } from '@/api/session';
import type { Section } from '@/app/section';

const views = (access: Access): boolean => access.canAnywhere('view');

export const runs: Section = {
  label: ['Runs', '任务'],
  icon: RocketOutlined,
  pages: [
    { path: '/tasks', label: ['Runs', '任务'], allowed: views, component: lazy(() => import('./list/TaskList')) },
    {
      path: '/tasks/new',
      allowed: (access) => access.canAnywhere('submit'),
      component: lazy(() => import('./submit/NewTask')),
    },
    { path: '/tasks/:id', allowed: views, component: lazy(() => import('./detail/TaskPage')) },
  ],
};

export const workspaces: Section = {
  label: ['Workspaces', '工作空间'],
  icon: CodeOutlined,
  pages: [
    {
      path: '/tasks/workspaces',
      label: ['Workspaces', '工作空间'],
      allowed: views,
      component: lazy(() => import('./workspaces/Workspaces')),
    },
  ],
};

export const services: Section = {
  label: ['Services', '服务'],
  icon: ApiOutlined,
  pages: [
    {
      path: '/tasks/services',
      label: ['Services', '服务'],
      allowed: views,
      component: lazy(() => import('./services/Services')),
    },
    { path: '/tasks/services/:name', allowed: views, component: lazy(() => import('./services/ServicePage')) },
  ],
};

export const data: Section = {
  label: ['Data', '数据'],
  icon: DatabaseOutlined,
  pages: [
    {
      path: '/tasks/datasets',
      label: ['Datasets', '数据集'],
      allowed: views,
      component: lazy(() => import('./datasets/Datasets')),
    },
    { path: '/tasks/datasets/:name/:version', allowed: views, component: lazy(() => import('./datasets/VersionPage')) },
    {
      path: '/tasks/volumes',
      label: ['Volumes', '存储卷'],
      allowed: views,
      component: lazy(() => import('./storage/Volumes')),
    },
    {
      path: '/tasks/storage',
      label: ['Storage', '存储'],
      allowed: views,
      component: lazy(() => import('./storage/Storage')),
    },
    {
      path: '/tasks/secrets',
      label: ['Secrets', '密钥'],
      allowed: (access) => access.canAnywhere('secrets'),
      component: lazy(() => import('./storage/SecretsPage')),
    },
  ],
};
