import { RocketOutlined } from '@ant-design/icons';
import type { Section } from '@/app/section';

export const tasks: Section = {
  label: ['Tasks', '任务'],
  icon: RocketOutlined,
  pages: [],
};
