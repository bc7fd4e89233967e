import { DashboardOutlined } from '@ant-design/icons';
import type { Section } from '@/app/section';

export const overview: Section = {
  label: ['Overview', '总览'],
  icon: DashboardOutlined,
  pages: [],
};
