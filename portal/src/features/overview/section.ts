import { DashboardOutlined } from '@ant-design/icons';
import { lazy } from 'react';
import type { Access } from '@/api/session';
import type { Section } from '@/app/section';

/** A partner's staff see only their own pools, so totals of the federation would mislead them. */
function isOnlySupplier({ canAnywhere }: Access): boolean {
  return canAnywhere('supply') && !canAnywhere('view') && !canAnywhere('inspect');
}

/** A submitter starts with the list of runs. */
function isOnlySubmitter({ canAnywhere, isStaff }: Access): boolean {
  return canAnywhere('submit') && canAnywhere('view') && !isStaff;
}

export const overview: Section = {
  label: ['Overview', '总览'],
  icon: DashboardOutlined,
  pages: [
    {
      path: '/',
      label: ['Overview', '总览'],
      allowed: (access) => access.can('catalog') && !isOnlySupplier(access) && !isOnlySubmitter(access),
      component: lazy(() => import('./Overview')),
    },
  ],
};
