/** A task's quote with all offers and refusals, from which it is submitted. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { idempotencyKey, type Schema } from '@/api/client';
import { Offer, quoted, QuotedDialog, type Quote, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { bytes, duration, number } from '@/ui/format';
import { Facts } from '@/ui/Page';
import { quoteTask, submit, type Submission, type Submitted } from '../commands';
import { Ranking } from '../placement/Ranking';
import { Refusals } from '../placement/Refusals';
import { firmnessLabel } from '../placement/texts';
import { Purchase } from '../Purchase';
import { ReasonAlert } from '../ReasonAlert';

const t = texts({
  title: [(name: string) => `Offers for ${name}`, (name: string) => `${name} 的报价`],
  runIn: [(region: string) => `Run in ${region}`, (region: string) => `在 ${region} 运行`],
  queue: ['Submit and wait', '仍然提交并排队'],
  submit: ['Submit', '提交'],
  submitted: ['Task submitted', '任务已提交'],
  deferred: [
    'These are the offers for one run at present. Each run is placed when its turn comes.',
    '以下是单次运行的当前报价。每次运行将在轮到它时另行调度。',
  ],
  best: ['Best offer', '最优报价'],
  charged: ['You pay only for the time that it runs.', '仅按实际运行时间计费。'],
  withBuild: [
    'The total includes building its environment, if that is needed.',
    '如需构建运行环境，其费用已包含在内。',
  ],
  freeHere: [
    'The best offer charges nothing per hour. The total also covers the other pools in which the task may run.',
    '最优报价的每小时价格为零。最高费用还涵盖任务可能使用的其他资源池。',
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

interface OffersProps {
  quote: Quote;
  plan: Schema['PlanView'];
  submission: Submission;
}

function Offers({ quote, plan, submission: { document, from } }: OffersProps): ReactNode {
  const best = plan.feasible && plan.offers.find((offer) => offer.chosen);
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
    <div className="stack plan-offers" tabIndex={0}>
      {quote.costs.length > 0 && (
        <small className="muted">
          {quote.offer?.hour_micro === 0 && t.freeHere} {t.charged} {document.environment && t.withBuild}
        </small>
      )}
      {document.array && <Alert type="info" showIcon title={t.deferred} />}
      {from.resume && <Alert type="info" showIcon title={t.resumed} />}
      {!plan.feasible && plan.reason && <ReasonAlert reason={plan.reason} failed={!plan.reason.retryable} />}
      {best && (
        <Facts
          items={[
            [t.best, <strong>{best.region}</strong>],
            [t.start, best.start_in_ms >= 1000 ? duration(best.start_in_ms) : t.atOnce],
          ]}
        />
      )}
      {plan.purchase && <Purchase purchase={{ ...plan.purchase, price: undefined }} />}
      <details className="plan-details" open={!best}>
        <summary>{t.all}</summary>
        <div className="stack">
          <Offer quote={quote} />
          <Ranking candidates={candidates} weights={plan.weights} />
          <Refusals refusals={plan.refusals} clauses={plan.clauses} />
          {Boolean(plan.unasked) && <small className="muted">{t.unasked(plan.unasked ?? 0)}</small>}
        </div>
      </details>
    </div>
  );
}

function verbOf({ offer, plan }: Quote): string {
  if (offer && offer.held_for_s > 0) return t.runIn(offer.region);
  return plan?.feasible === false ? t.queue : t.submit;
}

interface PlanDialogProps {
  submission: Submission;
  onSubmitted: (task: Submitted) => void;
  onClose: () => void;
}

export function PlanDialog({ submission, onSubmitted, onClose }: PlanDialogProps): ReactNode {
  const ask = async (): Promise<Quoted<void>> => {
    const quote = await quoteTask(submission);
    const { plan } = quote;
    const key = idempotencyKey();

    const offers = plan && <Offers quote={quote} plan={plan} submission={submission} />;
    const { terms, start } = quoted(quote, (query) => submit(submission, key, query).then(onSubmitted), offers);
    const canRun = !plan || plan.feasible || plan.reason?.retryable;
    return { terms, start: canRun ? start : undefined, confirm: verbOf(quote) };
  };

  return (
    <QuotedDialog
      width={920}
      title={t.title(submission.document.name)}
      confirm={t.submit}
      done={t.submitted}
      ask={ask}
      onClose={onClose}
    />
  );
}
