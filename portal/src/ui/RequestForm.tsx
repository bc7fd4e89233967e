/** A form whose values go to the node. A refusal is always shown whole, and also at the fields that it names. */

import { Form, type FormInstance, type FormProps } from 'antd';
import { useEffect, useRef, type ReactNode } from 'react';
import { ApiError } from '@/api/error';
import { pick } from '@/i18n';
import { ErrorAlert } from './states';

/** Returns a function that removes the marks. A Chinese form only marks the fields, because the node's messages are English. */
function markFields(form: FormInstance, error: unknown): () => void {
  const errors = (error instanceof ApiError && error.problem.field_errors) || [];
  const known = new Map(form.getFieldsError().map(({ name }) => [name.join('.'), name]));

  const marks = errors.flatMap(({ field, message }) => {
    // The fields of an identifier are reported below `cpi`.
    const name = known.get(field) ?? known.get(field.replace(/^cpi\./, ''));
    return name ? [{ name, errors: [pick([message, '此项的值无效。'])] }] : [];
  });
  form.setFields(marks);

  return () => {
    // A field may have an error of the form's own rules by now.
    const remaining = marks.filter(({ name, errors }) => form.getFieldError(name)[0] === errors[0]);
    form.setFields(remaining.map(({ name }) => ({ name, errors: [] })));
  };
}

interface RequestFormProps<Values> extends Omit<FormProps<Values>, 'children'> {
  form: FormInstance<Values>;
  /** Why the last request failed. */
  error: unknown;
  /** The buttons, unless they are outside the form. */
  footer?: ReactNode;
  children: ReactNode;
}

export function RequestForm<Values>({ error, footer, children, ...props }: RequestFormProps<Values>): ReactNode {
  const { form } = props;
  const refusal = useRef<HTMLDivElement>(null);
  useEffect(() => {
    refusal.current?.scrollIntoView({ block: 'nearest' });
    return markFields(form, error);
  }, [form, error]);

  return (
    <Form layout="vertical" scrollToFirstError {...props}>
      {children}
      {Boolean(error) && (
        <div ref={refusal} className="refusal">
          <ErrorAlert error={error} />
        </div>
      )}
      {footer}
    </Form>
  );
}
