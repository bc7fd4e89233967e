/** Edits the scheduling policy, with a preview of its effect. */

import { Alert, Button } from 'antd';
import { useState, type ReactNode } from 'react';
import { api, http, POLL, queries, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { dateTime } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { PolicyForm, type Invalid } from './PolicyForm';
import { Changes, Preview, summary, usePreview } from './Preview';
import './scheduling.css';
import { differences, withEdits, type Edits } from './settings';

const t = texts({
  title: ['Scheduling policy', '调度策略'],
  fromFile: ["The values of the node's configuration file apply.", '当前使用节点配置文件中的设置。'],
  changedBy: [
    (user: string, time: string) => `Last changed by ${user} at ${time}.`,
    (user: string, time: string) => `最近由 ${user} 于 ${time} 修改。`,
  ],
  preview: ['Preview', '效果预览'],
  hint: [
    'Change a setting to see how recent decisions would have turned out. Nothing applies until you confirm it.',
    '修改任一设置，即可查看近期的调度结果会如何变化。确认应用之前不会生效。',
  ],
  readOnly: ['You can try changes, but may not apply them.', '你可以试算，但没有应用修改的权限。'],
  allZero: [
    'At least one weight must be above 0, besides the external scorer and the credit score.',
    '除外部评分和信用评分外，至少须有一项权重大于 0。',
  ],
  discard: ['Discard', '放弃修改'],
  apply: ['Apply', '应用'],
  applyTitle: ['Apply this policy?', '应用此策略？'],
  applyEffect: [
    'It applies to new decisions at once, without a restart. Runs that have started continue.',
    '新策略立即用于之后的调度，无需重启。已开始的运行不受影响。',
  ],
  applied: ['The policy is applied', '策略已生效'],
  stale: [
    (user: string) => `${user} has changed the policy since you began`,
    (user: string) => `在你编辑期间，${user} 修改了策略`,
  ],
  rebase: ['Keep my changes on top of theirs', '在其基础上保留我的修改'],
  reset: ['Reset to the configuration file', '恢复为配置文件的设置'],
  resetConfirm: ['Reset', '恢复'],
  resetEffect: ["The file's values apply again at once.", '配置文件中的设置将立即重新生效。'],
  wasReset: ['The configuration file applies again', '已恢复为配置文件的设置'],
});

type View = Schema['SchedulingView'];

const PATH = '/v1/scheduling-policy';

/** Shows a change's response at once, so that the form does not fall back to the old values until the next refresh. */
function store({ data }: { data?: View }): void {
  queries.setQueryData(api.queryOptions('get', PATH).queryKey, data);
}

function Editor({ view }: { view: View }): ReactNode {
  const mayApply = useAccess().can('pools');
  // `base` is the revision that the user saw when they began.
  const [work, setWork] = useState<{ base: View; edits: Edits }>();
  const [invalid, setInvalid] = useState<Invalid>({});
  const hasInvalid = Object.values(invalid).some((text) => text !== undefined);
  const base = work?.base ?? view;
  const draft = withEdits(base.policy, work?.edits ?? {});
  const edited = differences(base.policy, draft).length > 0;
  const stale = base.revision !== view.revision;
  const ranks = Object.entries(draft.weights).some(
    ([term, weight]) => term !== 'credit' && term !== 'external' && weight > 0,
  );
  const preview = usePreview(edited && ranks ? draft : undefined, view.revision);

  const edit = (from: View, edits: Edits): void => {
    const kept = differences(from.policy, withEdits(from.policy, edits)).map((key) => [key, edits[key]]);
    setWork(kept.length > 0 ? { base: from, edits: Object.fromEntries(kept) } : undefined);
  };
  const discard = (): void => {
    setWork(undefined);
    setInvalid({});
  };
  const apply = async (): Promise<void> => {
    store(await http.PUT(PATH, { body: { revision: base.revision, policy: draft } }));
    discard();
  };
  const reset = async (): Promise<void> => {
    store(await http.POST('/v1/scheduling-policy:reset', { body: { revision: view.revision } }));
    discard();
  };

  const resetButton = mayApply && view.overridden.length > 0 && (
    <DialogButton
      label={t.reset}
      title={t.reset}
      description={t.resetEffect}
      confirm={t.resetConfirm}
      done={t.wasReset}
      onSubmit={reset}
    >
      <Changes from={view.policy} to={view.configured} />
    </DialogButton>
  );
  const conflict = stale && work && (
    <Alert
      type="warning"
      title={t.stale(view.updated_by ?? '')}
      description={
        <div className="stack">
          <Changes from={base.policy} to={view.policy} />
          <Button onClick={() => edit(view, work.edits)}>{t.rebase}</Button>
        </div>
      }
    />
  );
  const buttons = (
    <div className="row row-actions policy-buttons">
      <Button onClick={discard}>{t.discard}</Button>
      {mayApply && (
        <DialogButton
          label={t.apply}
          title={t.applyTitle}
          description={t.applyEffect}
          done={t.applied}
          button={{ type: 'primary', disabled: stale || hasInvalid || !preview.current }}
          onSubmit={apply}
        >
          <div className="stack">
            <Changes from={base.policy} to={draft} />
            {preview.result && (
              <Alert type="info" title={summary(preview.result).map((line) => line && <div key={line}>{line}</div>)} />
            )}
          </div>
        </DialogButton>
      )}
    </div>
  );
  return (
    <Page
      title={t.title}
      description={
        view.overridden.length > 0 ? t.changedBy(view.updated_by ?? '', dateTime(view.updated_at)) : t.fromFile
      }
      actions={resetButton}
    >
      <div className="with-aside">
        <PolicyForm
          current={base.policy}
          draft={draft}
          invalid={invalid}
          onChange={(key, value) => {
            setInvalid({ ...invalid, [key]: undefined });
            edit(base, { ...work?.edits, [key]: value });
          }}
          onInvalid={(key, text) => setInvalid({ ...invalid, [key]: text })}
        />
        <div className="policy-preview">
          <Panel title={t.preview} description={!mayApply && t.readOnly}>
            {edited ? (
              <div className="stack">
                {conflict}
                <Changes from={base.policy} to={draft} />
                {ranks ? <Preview {...preview} /> : <Alert type="error" showIcon title={t.allZero} />}
                {buttons}
              </div>
            ) : (
              <p className="muted">{t.hint}</p>
            )}
          </Panel>
        </div>
      </div>
    </Page>
  );
}

export default function Scheduling(): ReactNode {
  const query = api.useQuery('get', PATH, undefined, POLL);
  return <Loaded query={query}>{(view) => <Editor view={view} />}</Loaded>;
}
