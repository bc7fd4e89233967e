/** A plan's offers and refusals, from which the task is submitted. */

import { useMutation } from '@tanstack/react-query';
import { Alert, Button, Modal } from 'antd';
import { useRef, type ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { ApiError } from '@/api/error';
import { costsInWords, Expected, Obstacles, upTo } from '@/features/billing/Estimate';
import { texts } from '@/i18n';
import { bytes, duration, number } from '@/ui/format';
import { Facts } from '@/ui/Page';
import { ErrorAlert } from '@/ui/states';
import { submit, type Submitted } from '../commands';
import { Ranking } from '../placement/Ranking';
import { Refusals } from '../placement/Refusals';
import { firmnessLabel } from '../placement/texts';
import { Purchase } from '../Purchase';
import { ReasonAlert } from '../ReasonAlert';
import { useNow } from '../task';

const t = texts({
  title: [(name: string) => `Offers for ${name}`, (name: string) => `${name} 的报价`],
  back: ['Back to editing', '返回编辑'],
  runIn: [(region: string) => `Run in ${region}`, (region: string) => `在 ${region} 运行`],
  queue: ['Submit and wait', '仍然提交并排队'],
  submit: ['Submit', '提交'],
  deferred: [
    'These are the offers for one run at present. Each run is placed when its turn comes.',
    '以下是单次运行的当前报价。每次运行将在轮到它时另行调度。',
  ],
  again: ['Ask again', '重新询价'],
  held: [(time: string) => `Held for ${time}`, (time: string) => `报价保留 ${time}`],
  expired: ['These offers have expired.', '这些报价已过期。'],
  best: ['Best offer', '最优报价'],
  taskAtMost: [(cost: string) => `The task costs at most ${cost}.`, (cost: string) => `任务的最高费用：${cost}。`],
  arrayAtMost: [
    (count: number, cost: string) => `All ${count} elements cost at most ${cost}.`,
    (count: number, cost: string) => `全部 ${count} 个子任务的最高费用：${cost}。`,
  ],
  charged: ['You pay only for the time that it runs.', '仅按实际运行时间计费。'],
  withBuild: [
    'The total includes building its environment, if that is needed.',
    '如需构建运行环境，其费用已包含在内。',
  ],
  start: ['Expected start', '预计启动'],
  atOnce: ['At once', '立即'],
  all: ['Hourly prices and other regions', '单价与其他区域'],
  resumed: [
    'The task starts from the checkpoint. These offers are not held: it is placed when you submit it.',
    '任务将从检查点继续。以下报价不作保留，提交时将重新调度。',
  ],
  startsIn: [(time: string) => `starts in ${time}`, (time: string) => `${time}后启动`],
  roundTrip: [(time: string) => `round trip ${time}`, (time: string) => `往返 ${time}`],
  moves: [(size: string) => `${size} to send`, (size: string) => `需传输 ${size}`],
  variant: [(variant: number) => `variant ${variant}`, (variant: number) => `备选配置 ${variant}`],
  unasked: [
    (count: number) => `Regions not asked because enough better ones were: ${count}`,
    (count: number) => `已有足够的更优候选，另有 ${count} 个区域未询价`,
  ],
});

export interface Proposal {
  plan: Schema['PricedPlanView'];
  estimate: Schema['EstimateView'];
  document: Schema['TaskSpec'];
  project: string;
  /** The task from whose checkpoint it starts. */
  resume?: string;
  /** By the browser's clock, which may differ from the node's. */
  receivedAt: number;
  /** The idempotency key of its submission. */
  key: string;
}

function Offers({ proposal: { plan, estimate, document } }: { proposal: Proposal }): ReactNode {
  const best = plan.feasible && plan.offers.find((offer) => offer.chosen);
  const total = costsInWords(estimate.costs);
  const candidates = plan.offers.map((offer) => ({
    ...offer,
    answer: offer === best ? 'chosen' : 'offered',
    notes: [
      offer.variant > 0 && t.variant(offer.variant),
      offer.firmness === 'estimate' && firmnessLabel(offer.firmness),
      offer.start_in_ms >= 1000 && t.startsIn(duration(offer.start_in_ms)),
      offer.rtt_ms > 0 && t.roundTrip(duration(offer.rtt_ms)),
      offer.data_bytes > 0 && t.moves(bytes(offer.data_bytes)),
      document.objective === 'carbon' &&
        offer.carbon_g_per_kwh != null &&
        `${number(offer.carbon_g_per_kwh)} g CO₂/kWh`,
    ],
  }));
  return (
    <>
      {!plan.feasible && plan.reason && <ReasonAlert reason={plan.reason} failed={!plan.reason.retryable} />}
      {total && (
        <div className="two-lines">
          <strong className="plan-price">
            {document.array ? t.arrayAtMost(estimate.count, total) : t.taskAtMost(total)}
          </strong>
          <small className="muted">
            {t.charged} {document.environment && t.withBuild}
          </small>
        </div>
      )}
      {best && (
        <Facts
          items={[
            [t.best, <strong>{best.region}</strong>],
            [t.start, best.start_in_ms >= 1000 ? duration(best.start_in_ms) : t.atOnce],
          ]}
        />
      )}
      <Obstacles estimate={estimate} />
      {plan.purchase && <Purchase purchase={{ ...plan.purchase, price: undefined }} />}
      <details className="plan-details" open={!best}>
        <summary>{t.all}</summary>
        <div className="stack">
          <Expected estimate={estimate} />
          <Ranking candidates={candidates} weights={plan.weights} />
          <Refusals refusals={plan.refusals} clauses={plan.clauses} />
          {Boolean(plan.unasked) && <small className="muted">{t.unasked(plan.unasked ?? 0)}</small>}
        </div>
      </details>
    </>
  );
}

interface PlanDialogProps {
  proposal: Proposal;
  /** The state of the request for a new plan. */
  asking: { isPending: boolean; error: unknown };
  onAskAgain: () => void;
  onSubmitted: (task: Submitted) => void;
  onClose: () => void;
}

export function PlanDialog({ proposal, asking, onAskAgain, onSubmitted, onClose }: PlanDialogProps): ReactNode {
  const { plan, estimate, document, project, resume, key } = proposal;
  // No offer is held for an array, or for a task that waits for others or for its environment.
  const isDeferred = Boolean(
    document.array ||
    document.environment ||
    document.after?.length ||
    document.after_any?.length ||
    document.inputs?.some(({ from }) => from?.startsWith('task:')),
  );
  const best = !isDeferred && !resume && plan.feasible && plan.offers.find((offer) => offer.chosen);
  const run = useMutation({
    mutationFn: (id: string) =>
      submit(document, project, key, { ...(best ? { plan: id } : { resume }), up_to: upTo(estimate) }),
    onSuccess: onSubmitted,
    onError: () => void (sent.current = false),
  });
  // The button's loading state begins only with the next render.
  const sent = useRef(false);
  const send = (): void => {
    if (!sent.current) run.mutate(plan.id);
    sent.current = true;
  };

  const error = run.variables === plan.id ? run.error : null;
  const secondsLeft = Math.ceil(plan.held_for_s - (useNow(true) - proposal.receivedAt) / 1000);
  // If the response was lost, only the same request can tell whether the task exists.
  const isInDoubt = run.isPending || (error instanceof ApiError && error.code === 'offline');
  const hasExpired = Boolean(best) && plan.held_for_s > 0 && secondsLeft <= 0 && !isInDoubt;
  const isVoid =
    hasExpired || (error instanceof ApiError && ['plan_changed', 'offer_expired'].includes(error.problem.reason ?? ''));
  const footer = (
    <div className="row plan-footer">
      {best && secondsLeft > 0 && !isVoid && <small className="muted">{t.held(duration(secondsLeft * 1000))}</small>}
      <span className="spacer" />
      <Button onClick={onClose}>{t.back}</Button>
      {(isVoid || !best) && !isInDoubt && (
        <Button type={isVoid ? 'primary' : 'default'} loading={asking.isPending} onClick={onAskAgain}>
          {t.again}
        </Button>
      )}
      {!isVoid && (plan.feasible || plan.reason?.retryable) && (
        <Button type={plan.feasible ? 'primary' : 'default'} loading={run.isPending || run.isSuccess} onClick={send}>
          {best ? t.runIn(best.region) : plan.feasible ? t.submit : t.queue}
        </Button>
      )}
    </div>
  );
  return (
    <Modal
      open
      centered
      width={920}
      className="plan-dialog"
      title={t.title(document.name)}
      footer={footer}
      mask={{ closable: false }}
      onCancel={onClose}
    >
      <div className="stack dialog" tabIndex={0}>
        <ErrorAlert error={asking.error ?? error} />
        {hasExpired && <Alert type="warning" showIcon title={t.expired} />}
        {document.array && <Alert type="info" showIcon title={t.deferred} />}
        {resume && <Alert type="info" showIcon title={t.resumed} />}
        <Offers proposal={proposal} />
      </div>
    </Modal>
  );
}
