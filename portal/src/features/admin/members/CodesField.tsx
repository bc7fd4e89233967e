import { Form, Select } from 'antd';
import type { ReactNode } from 'react';
import { required } from '@/ui/forms';
import { w } from './roster';

/** The form field `enterprises`. */
export function CodesField({ hint, optional }: { hint: string; optional?: boolean }): ReactNode {
  return (
    <Form.Item name="enterprises" label={w.codes} extra={hint} rules={optional ? [] : required()}>
      <Select mode="tags" open={false} suffix={null} tokenSeparators={[',', '，', ' ']} />
    </Form.Item>
  );
}
