import { AccountBookOutlined } from '@ant-design/icons';
import type { Section } from '@/app/section';

export const billing: Section = {
  label: ['Billing', '计费'],
  icon: AccountBookOutlined,
  pages: [],
};
