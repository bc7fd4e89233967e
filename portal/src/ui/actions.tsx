/** Running a change and reporting how it went. All queries are refreshed afterwards. */

import { useMutation } from '@tanstack/react-query';
import { App } from 'antd';
import { common } from '@/i18n/common';
import { ErrorDetail, errorTitle } from './states';

interface Options {
  /** The message after a success. */
  done?: string;
  /** No message after a success. */
  quiet?: boolean;
}

/** For a change that needs no confirmation. Others use `DialogButton`. */
export function useAction<Args extends unknown[]>(
  action: (...args: Args) => Promise<unknown>,
  { done = common.done, quiet }: Options = {},
): { run: (...args: Args) => void; pending: boolean } {
  const { message, notification } = App.useApp();
  const mutation = useMutation({
    mutationFn: (args: Args) => action(...args),
    onSuccess: () => void (quiet || message.success(done)),
    onError: (error) => notification.error({ title: errorTitle(error), description: <ErrorDetail error={error} /> }),
  });
  return { run: (...args) => mutation.mutate(args), pending: mutation.isPending };
}
