/** The field for every number. It keeps what was typed, and its form cannot be submitted until that is a number. */

import { Form, Input, type FormItemProps, type InputProps } from 'antd';
import { useState, type ReactNode } from 'react';
import { required } from './forms';
import { enteredBy, problemOf, textOf, type Entered, type NumberRules } from './numbers';

interface NumberInputProps extends Omit<InputProps, 'value' | 'onChange'> {
  rules: NumberRules;
  value?: Entered;
  onChange?: (value: Entered) => void;
}

/** The control alone. Outside a `Form`, its owner shows `problemOf` and blocks the submission. */
export function NumberInput({ rules, value = null, onChange, ...input }: NumberInputProps): ReactNode {
  // Text such as `1.` stays for as long as it stands for the value.
  const [typed, setTyped] = useState('');
  const text = enteredBy(typed, rules) === value ? typed : textOf(value, rules);

  return (
    <Input
      {...input}
      // A phone's decimal keyboard has no minus sign.
      inputMode={(rules.min ?? 0) < 0 ? 'text' : 'decimal'}
      autoComplete="off"
      value={text}
      onChange={({ target }) => {
        setTyped(target.value);
        onChange?.(enteredBy(target.value, rules));
      }}
    />
  );
}

type NumberFieldProps = NumberRules &
  Pick<FormItemProps, 'name' | 'label' | 'extra' | 'required'> &
  Pick<InputProps, 'suffix' | 'placeholder'>;

/** A submitted form has a number here, or nothing if the field is optional and empty. */
export function NumberField(props: NumberFieldProps): ReactNode {
  const { min, max, decimals, scale, suffix, placeholder, ...item } = props;
  const rules = { min, max, decimals, scale };

  const validator = (_rule: unknown, value: Entered): Promise<void> => {
    const problem = problemOf(value, rules);
    return problem ? Promise.reject(new Error(problem)) : Promise.resolve();
  };
  return (
    <Form.Item {...item} rules={[...(item.required ? required() : []), { validator }]}>
      <NumberInput rules={rules} suffix={suffix} placeholder={placeholder} />
    </Form.Item>
  );
}
