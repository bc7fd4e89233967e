import { ShopOutlined } from '@ant-design/icons';
import type { Section } from '@/app/section';

export const supply: Section = {
  label: ['Supply', '供给'],
  icon: ShopOutlined,
  pages: [],
};
