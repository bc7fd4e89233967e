import type { FormInstance, FormRule } from 'antd';
import { ApiError } from '@/api/error';
import { common } from '@/i18n/common';

export function required(): FormRule[] {
  return [{ required: true, message: common.required }];
}

/** Shows an error's field errors at the form's fields of the same name. Returns whether all of them have a field. */
export function showFieldErrors(form: FormInstance, error: unknown): boolean {
  const errors = (error instanceof ApiError && error.problem.field_errors) || [];
  const known = new Set(form.getFieldsError().map(({ name }) => name.join('.')));
  const placed = errors.filter(({ field }) => known.has(field));
  form.setFields(placed.map(({ field, message }) => ({ name: field.split('.'), errors: [message] })));
  return errors.length > 0 && placed.length === errors.length;
}
