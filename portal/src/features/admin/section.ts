import { SettingOutlined } from '@ant-design/icons';
import type { Section } from '@/app/section';

export const admin: Section = {
  label: ['Administration', '管理'],
  icon: SettingOutlined,
  pages: [],
};
