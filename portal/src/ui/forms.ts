import type { FormInstance, FormRule } from 'antd';
import { ApiError } from '@/api/error';
import { language } from '@/i18n';
import { common } from '@/i18n/common';

export function required(): FormRule[] {
  return [{ required: true, message: common.required }];
}

/**
 * Shows an error's field errors at the form's fields of the same name. Returns whether that shows all of the error. A
 * Chinese form only marks the fields, because the messages are English.
 */
export function showFieldErrors(form: FormInstance, error: unknown): boolean {
  const errors = (error instanceof ApiError && error.problem.field_errors) || [];
  const isChinese = language.get() === 'zh';
  const known = new Map(form.getFieldsError().map(({ name }) => [name.join('.'), name]));
  const placed = errors.flatMap(({ field, message }) => {
    // The fields of an identifier are reported below `cpi`.
    const name = known.get(field) ?? known.get(field.replace(/^cpi\./, ''));
    return name ? [{ name, errors: [isChinese ? '此项的值无效。' : message] }] : [];
  });
  form.setFields(placed);
  if (placed[0]) form.scrollToField(placed[0].name, { block: 'center', focus: true });
  return !isChinese && errors.length > 0 && placed.length === errors.length;
}
