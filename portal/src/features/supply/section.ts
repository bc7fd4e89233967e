import { ShopOutlined } from '@ant-design/icons';
import { lazy } from 'react';
import type { Access } from '@/api/session';
import type { Section } from '@/app/section';

const supplies = ({ can }: Access): boolean => can('supply');
const oversees = ({ can }: Access): boolean => can('supply') || can('inspect');
const orders = (access: Access): boolean => supplies(access) || access.canAnywhere('machines');
const partners = ({ can }: Access): boolean => can('supply') || can('partners') || can('directory') || can('cost');
const signedIn = ({ can }: Access): boolean => can('catalog');
const poolForm = lazy(() => import('./pools/PoolForm'));

export const supply: Section = {
  label: ['Supply', '供给'],
  icon: ShopOutlined,
  isForStaff: true,
  pages: [
    {
      path: '/supply/orders',
      label: ['Work orders', '工单'],
      allowed: orders,
      component: lazy(() => import('./orders/Orders')),
    },
    { path: '/supply/orders/:id', allowed: signedIn, component: lazy(() => import('./orders/Order')) },
    {
      path: '/supply/partners',
      label: ['Partners', '合作伙伴'],
      allowed: partners,
      component: lazy(() => import('./partners/Partners')),
    },
    { path: '/supply/partners/:name', allowed: partners, component: lazy(() => import('./partners/Partner')) },
    {
      path: '/supply/pools',
      label: ['Pool definitions', '资源纳管'],
      allowed: oversees,
      component: lazy(() => import('./pools/Pools')),
    },
    { path: '/supply/pools/:name', allowed: oversees, component: lazy(() => import('./pools/Definition')) },
    { path: '/supply/pools/:name/edit', allowed: supplies, component: poolForm },
    { path: '/supply/new-pool', allowed: supplies, component: poolForm },
    { path: '/supply/submissions/:id', allowed: oversees, component: lazy(() => import('./pools/Submission')) },
    {
      path: '/supply/import',
      label: ['Import', '表格导入'],
      allowed: supplies,
      component: lazy(() => import('./pools/Import')),
    },
    {
      path: '/supply/credit',
      label: ['Credit scores', '信用评分'],
      allowed: oversees,
      component: lazy(() => import('./credit/Credit')),
    },
    { path: '/supply/credit/:subject', allowed: oversees, component: lazy(() => import('./credit/Score')) },
  ],
};
