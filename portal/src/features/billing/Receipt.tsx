import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { api, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { bytes, dateTime, duration, milli, money, number } from '@/ui/format';
import { Facts, Page, Panel, Stat } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import './billing.css';
import { Charging } from './Charging';
import { DisputeReceipt } from './credit-notes/decisions';
import { ReceiptNotes } from './credit-notes/NoteTable';
import { exact } from './currency';
import { FreeTime } from './Lines';
import { ApproveReceipt, CorrectReceipt, DisputeAlert } from './ReceiptDispute';
import { Signatures } from './Signatures';
import { receiptKind, receiptStates, w } from './words';

const t = texts({
  title: ['Receipt', '计量凭证'],
  all: ['Receipts', '计量凭证'],
  agreed: ['Signed by both', '双方已确认'],
  price: ['Price per hour', '每小时单价'],
  highest: ['Highest price per hour', '最高每小时单价'],
  run: ['Run', '运行'],
  corrected: ['The provider has corrected the amount', '服务方已更正金额'],
  usage: ['Metered usage', '计量用量'],
  until: ['Metered until', '计量截止时间'],
  running: ['Running time', '运行时长'],
  cores: ['Cores', '核数'],
  memory: ['Memory', '内存'],
  chips: ['Chips', '芯片数'],
  storage: ['Storage', '存储'],
  coreHours: ['Core-hours', '核时'],
  chipHours: ['Chip-hours', '卡时'],
  cpu: ['Processor time used', '实际 CPU 时间'],
  peak: ['Peak memory use', '内存峰值'],
  results: ['Outputs and logs', '输出和日志'],
  egress: ['Sent to other regions', '跨区域传输量'],
  hardware: ['Hardware', '硬件'],
  unknown: ['Not in the dictionary', '字典中缺少参数'],
});

const measureUnit = labels({
  normalised_core_hours: ['Normalised core-hours', '标准核时'],
  pflops_hours_fp16: ['PFLOPS-hours (FP16)', 'PFLOPS·小时（FP16）'],
  tflops_hours_fp64: ['TFLOPS-hours (FP64)', 'TFLOPS·小时（FP64）'],
});

type View = Schema['ReceiptDetails'];

function Usage({ metered, measure }: { metered: Schema['MeteredView']; measure: View['measure'] }): ReactNode {
  const hours = (ms: number): string | false => ms > 0 && number(ms / 3_600_000, 6);
  const quantity = measure?.quantity_micro == null ? t.unknown : number(measure.quantity_micro / 1e6, 6);
  return (
    <Panel title={t.usage}>
      <Facts
        items={[
          [t.running, duration(metered.running_ms)],
          [t.until, dateTime(metered.until)],
          [t.cores, milli(metered.cpu_milli)],
          [t.memory, bytes(metered.memory_bytes)],
          [t.chips, metered.chip_milli > 0 && milli(metered.chip_milli)],
          [t.storage, metered.storage_bytes > 0 && bytes(metered.storage_bytes)],
          [t.coreHours, hours(metered.core_ms)],
          [t.chipHours, hours(metered.chip_ms)],
          [measureUnit(measure?.unit ?? ''), measure && quantity],
          [t.hardware, measure && [measure.cpu.model, measure.chip?.model].filter(Boolean).join(' + ')],
          [t.cpu, metered.cpu_ms > 0 && duration(metered.cpu_ms)],
          [t.peak, metered.memory_peak_bytes > 0 && bytes(metered.memory_peak_bytes)],
          [t.results, bytes(metered.result_bytes)],
          [t.egress, bytes(metered.egress_bytes)],
        ]}
      />
    </Panel>
  );
}

function Run({ receipt }: { receipt: View }): ReactNode {
  const { can } = useAccess();
  const { kind, task, project, provider, pool } = receipt;
  const id = <span className="mono">{receipt.resource ?? task}</span>;
  const visible = kind === 'task' && project && can('view', project);
  return (
    <Panel title={t.run}>
      <Facts
        items={[
          [w.buyer, receipt.buyer],
          [common.project, project && <Link to={`/billing?project=${encodeURIComponent(project)}`}>{project}</Link>],
          [w.provider, provider],
          [
            common.pool,
            <Link to={`/resources/pools/${encodeURIComponent(provider)}/${encodeURIComponent(pool)}`}>
              {pool} / {receipt.class}
            </Link>,
          ],

          [receiptKind(kind), visible ? <Link to={`/tasks/${encodeURIComponent(task)}`}>{id}</Link> : id, 'line'],
        ]}
      />
    </Panel>
  );
}

function Details({ receipt }: { receipt: View }): ReactNode {
  const { can, region } = useAccess();
  const { state, currency, dispute, metered } = receipt;
  const ended = metered && state !== 'interim';
  const actions = can('settle') && (
    <>
      {receipt.provider === region && ended && currency !== 'XXX' && <CorrectReceipt receipt={receipt} />}
      {receipt.buyer === region && metered && receipt.amount_micro > 0 && <DisputeReceipt receipt={receipt} />}
      {receipt.buyer === region && dispute && <ApproveReceipt receipt={receipt} />}
    </>
  );
  const countersigned = state === 'confirmed' || (state === 'interim' && receipt.agreed_micro === receipt.amount_micro);
  const objected = dispute && dispute.ground !== 'unanswered';
  return (
    <Page
      title={t.title}
      badge={receiptStates.status(state)}
      description={<code>{receipt.id}</code>}
      back={{ to: '/billing/receipts', label: t.all }}
      actions={actions}
    >
      {dispute && <DisputeAlert dispute={dispute} />}
      {receipt.correction && <Alert type="info" showIcon title={t.corrected} description={receipt.correction} />}
      <div className="stats">
        <Stat label={w.amount} value={<span className="amounts">{exact(receipt.amount_micro, currency)}</span>} />
        <Stat label={t.agreed} value={<span className="amounts">{exact(receipt.agreed_micro, currency)}</span>} />
        <Stat
          label={(receipt.charging?.terms.rates.length ?? 0) > 1 ? t.highest : t.price}
          value={money(receipt.price_hour_micro, currency)}
        />
        <Stat label={w.billedTime} value={duration(receipt.billed_ms)} />
      </div>
      <ReceiptNotes receipt={receipt} />
      <div className="with-aside">
        <div className="stack">
          <Run receipt={receipt} />
          {metered && <Usage metered={metered} measure={receipt.measure} />}
          {receipt.charging && <Charging charging={receipt.charging} currency={currency} />}
          <FreeTime times={receipt.free.map(({ reason, duration_ms }) => [reason, duration_ms])} />
        </div>
        <Signatures
          kind="receipt"
          document={receipt}
          buyer={objected ? 'refused' : countersigned ? 'signed' : 'waiting'}
        />
      </div>
    </Page>
  );
}

export default function Receipt(): ReactNode {
  const { id = '' } = useParams();
  const query = api.useQuery('get', '/v1/receipts/{receipt}', { params: { path: { receipt: id } } }, POLL);
  return <Loaded query={query}>{(receipt) => <Details receipt={receipt} />}</Loaded>;
}
