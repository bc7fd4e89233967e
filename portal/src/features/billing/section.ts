import { AccountBookOutlined, WalletOutlined } from '@ant-design/icons';
import { lazy } from 'react';
import type { Access } from '@/api/session';
import type { Section } from '@/app/section';

const inAnyProject = (access: Access): boolean => access.canAnywhere('cost');
const inRegion = (access: Access): boolean => access.can('cost');

export const cost: Section = {
  label: ['Cost', '费用'],
  icon: WalletOutlined,
  pages: [{ path: '/cost', label: ['Cost', '费用'], allowed: inAnyProject, component: lazy(() => import('./Cost')) }],
};

export const billing: Section = {
  label: ['Billing', '计费'],
  icon: AccountBookOutlined,
  isForStaff: true,
  pages: [
    {
      path: '/billing',
      label: ['Spend and income', '收支概览'],
      allowed: inAnyProject,
      component: lazy(() => import('./Spend')),
    },
    {
      path: '/billing/budgets',
      label: ['Budgets', '预算'],
      allowed: inAnyProject,
      component: lazy(() => import('./Budgets')),
    },
    {
      path: '/billing/approvals',
      label: ['Approvals', '审批'],
      allowed: (access) => inAnyProject(access) || access.canAnywhere('submit'),
      // A project's owner decides on its requests.
      isListed: (access) => access.isStaff || access.canAnywhere('grant'),
      component: lazy(() => import('./Approvals')),
    },
    {
      path: '/billing/bookings',
      label: ['Bookings', '算力预订'],
      allowed: (access) => access.canAnywhere('view'),
      component: lazy(() => import('./Bookings')),
    },
    {
      path: '/billing/prepaid',
      label: ['Prepaid and vouchers', '预付与算力券'],
      allowed: inAnyProject,
      component: lazy(() => import('./prepaid/Prepaid')),
    },
    {
      path: '/billing/receipts',
      label: ['Receipts', '计量凭证'],
      allowed: inAnyProject,
      component: lazy(() => import('./Receipts')),
    },
    { path: '/billing/receipts/:id', allowed: inAnyProject, component: lazy(() => import('./Receipt')) },
    {
      path: '/billing/credit-notes',
      label: ['Credit notes', '费用减免'],
      allowed: inAnyProject,
      component: lazy(() => import('./credit-notes/CreditNotes')),
    },
    {
      path: '/billing/statements',
      label: ['Statements', '对账单'],
      allowed: inRegion,
      component: lazy(() => import('./Statements')),
    },
    { path: '/billing/statements/:id', allowed: inRegion, component: lazy(() => import('./Statement')) },
    {
      path: '/billing/invoices',
      label: ['Invoices', '账单'],
      allowed: inRegion,
      component: lazy(() => import('./Invoices')),
    },
    { path: '/billing/invoices/:id', allowed: inRegion, component: lazy(() => import('./Invoice')) },
    {
      path: '/billing/payments',
      label: ['Payments', '收付款'],
      allowed: inRegion,
      component: lazy(() => import('./Payments')),
    },
    {
      path: '/billing/tariffs',
      label: ['Tariffs', '资费'],
      allowed: inRegion,
      component: lazy(() => import('./Tariffs')),
    },
  ],
};
