/** Confirmations and short forms. After an error the dialog stays open with what was typed. */

import { useMutation } from '@tanstack/react-query';
import { App, Button, Form, Modal, type ButtonProps } from 'antd';
import { useContext, useEffect, useId, useState, type ReactNode } from 'react';
import { common } from '@/i18n/common';
import { wordsFor, type Done } from './outcomes';
import { ProjectContext } from './project';
import { RequestForm } from './RequestForm';
import { Chip } from './Status';

export interface DialogProps<Values, Result> {
  title: string;
  /** The project that it writes to, unless a `ProjectContext` or one of its fields names that. */
  project?: string | null;
  /** What will happen, and whether it can be undone. */
  description?: ReactNode;
  /** The verb on the confirming button. */
  confirm: string;
  danger?: boolean;
  /** Whether it cannot be confirmed yet. */
  disabled?: boolean;
  /** The refusal of a request that comes before the submission. */
  error?: unknown;
  width?: number;
  initialValues?: Partial<Values>;
  onSubmit: (values: Values) => Promise<Result>;
  /** `Form.Item`s. Without any, the dialog is a confirmation. */
  children?: ReactNode;
}

/** How a success is reported: by a message, or by a `result` in the dialog, such as a secret that appears only once. */
export type Success<Result> =
  { done: Done<Result>; result?: undefined } | { done?: undefined; result: (result: Result) => ReactNode };

/** Open for as long as it is rendered. */
export function Dialog<Values, Result>(
  props: DialogProps<Values, Result> & Success<Result> & { onClose: () => void },
): ReactNode {
  const { title, description, confirm, danger, width, initialValues, done, result, children, onClose } = props;
  const [form] = Form.useForm<Values>();
  const { message } = App.useApp();
  const id = useId();
  // The modal would return the focus after its closing animation, but it is removed before that.
  const [opener] = useState(document.activeElement);
  useEffect(() => () => (opener instanceof HTMLElement ? opener.focus() : undefined), [opener]);
  const submit = useMutation({
    mutationFn: (values: Values) => props.onSubmit(values),
    gcTime: 0,
    onSuccess: (response) => {
      if (done === undefined) return;
      void message.success(wordsFor(done, response));
      onClose();
    },
  });
  const surrounding = useContext(ProjectContext);
  const project = props.project ?? surrounding;
  const heading = (
    <>
      {title} {project && <Chip>{`${common.project} ${project}`}</Chip>}
    </>
  );
  const outcome = submit.isSuccess && result?.(submit.data);
  const footer = (
    <>
      <Button onClick={onClose}>{outcome ? common.close : common.cancel}</Button>
      {!outcome && (
        <Button
          type="primary"
          danger={danger}
          disabled={props.disabled}
          htmlType="submit"
          form={id}
          loading={submit.isPending}
        >
          {confirm}
        </Button>
      )}
    </>
  );
  return (
    <Modal open title={heading} width={width} footer={footer} mask={{ closable: false }} onCancel={onClose}>
      {outcome || (
        <div className="stack dialog">
          {description && <div className="muted">{description}</div>}
          <RequestForm
            form={form}
            id={id}
            name={id}
            error={props.error ?? submit.error}
            initialValues={initialValues}
            onFinish={(values) => submit.isPending || submit.mutate(values)}
          >
            {children}
          </RequestForm>
        </div>
      )}
    </Modal>
  );
}

interface DialogButtonProps<Values, Result> extends Omit<DialogProps<Values, Result>, 'confirm'> {
  label: string;
  /** Defaults to `label`. */
  confirm?: string;
  button?: ButtonProps;
}

/** A button that opens a `Dialog`. */
export function DialogButton<Values, Result>({
  label,
  button,
  ...dialog
}: DialogButtonProps<Values, Result> & Success<Result>): ReactNode {
  const [open, setOpen] = useState(false);
  return (
    <>
      <Button danger={dialog.danger} {...button} onClick={() => setOpen(true)}>
        {label}
      </Button>
      {open && <Dialog {...dialog} confirm={dialog.confirm ?? label} onClose={() => setOpen(false)} />}
    </>
  );
}
