import { LineChartOutlined } from '@ant-design/icons';
import type { Section } from '@/app/section';

export const analysis: Section = {
  label: ['Analysis', '分析'],
  icon: LineChartOutlined,
  pages: [],
};
