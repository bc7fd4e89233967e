/** Running a change and reporting how it went. All queries are refreshed afterwards. */

import { useMutation } from '@tanstack/react-query';
import { App } from 'antd';
import { wordsFor, type Done } from './outcomes';
import { ErrorDetail, errorTitle } from './states';

/** For a change that needs no confirmation. Others use `DialogButton`. `done` is `null` if the page shows the result. */
export function useAction<Args extends unknown[], Result>(
  action: (...args: Args) => Promise<Result>,
  done: Done<Result> | null,
): { run: (...args: Args) => void; pending: boolean } {
  const { message, notification } = App.useApp();
  const mutation = useMutation({
    mutationFn: (args: Args) => action(...args),
    onSuccess: (result) => void (done && message.success(wordsFor(done, result))),
    onError: (error) => notification.error({ title: errorTitle(error), description: <ErrorDetail error={error} /> }),
  });
  return { run: (...args) => mutation.mutate(args), pending: mutation.isPending };
}
