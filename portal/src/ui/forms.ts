import type { FormRule } from 'antd';
import { common } from '@/i18n/common';

export function required(): FormRule[] {
  return [{ required: true, message: common.required }];
}
