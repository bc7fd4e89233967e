import { LineChartOutlined } from '@ant-design/icons';
import { lazy } from 'react';
import type { Section } from '@/app/section';

export const analysis: Section = {
  label: ['Analysis', '分析'],
  icon: LineChartOutlined,
  isForStaff: true,
  pages: [
    {
      path: '/analysis',
      label: ['Analysis', '分析'],
      allowed: ({ canAnywhere }) => canAnywhere('view') || canAnywhere('cost') || canAnywhere('inspect'),
      component: lazy(() => import('./Analysis')),
    },
  ],
};
