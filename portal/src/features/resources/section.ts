import { CloudServerOutlined } from '@ant-design/icons';
import type { Section } from '@/app/section';

export const resources: Section = {
  label: ['Resources', '资源'],
  icon: CloudServerOutlined,
  pages: [],
};
