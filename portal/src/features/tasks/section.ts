import { RocketOutlined } from '@ant-design/icons';
import { lazy } from 'react';
import type { Section } from '@/app/section';

export const tasks: Section = {
  label: ['Tasks', '任务'],
  icon: RocketOutlined,
  pages: [
    {
      path: '/tasks',
      label: ['All tasks', '全部任务'],
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./list/TaskList')),
    },
    {
      path: '/tasks/new',
      label: ['New task', '新建任务'],
      allowed: (access) => access.canAnywhere('submit'),
      component: lazy(() => import('./submit/NewTask')),
    },
    {
      path: '/tasks/services',
      label: ['Services', '服务'],
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./services/Services')),
    },
    {
      path: '/tasks/services/:name',
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./services/ServicePage')),
    },
    {
      path: '/tasks/workspaces',
      label: ['Workspaces', '工作空间'],
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./workspaces/Workspaces')),
    },
    {
      path: '/tasks/volumes',
      label: ['Volumes', '存储卷'],
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./storage/Volumes')),
    },
    {
      path: '/tasks/datasets',
      label: ['Datasets', '数据集'],
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./datasets/Datasets')),
    },
    {
      path: '/tasks/storage',
      label: ['Storage', '存储'],
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./storage/Storage')),
    },
    {
      path: '/tasks/:id',
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./detail/TaskPage')),
    },
  ],
};
