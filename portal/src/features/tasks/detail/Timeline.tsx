/** A task's events, with the time between them. */

import { useQuery } from '@tanstack/react-query';
import { Button, Checkbox } from 'antd';
import { useState, type ReactNode } from 'react';
import { http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { labels, language, texts } from '@/i18n';
import { dateTime, duration } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { Loaded, type Query } from '@/ui/states';
import { Reason, type Tone } from '@/ui/Status';
import { detailOf } from '../advice';
import { stateLabel, type Task } from '../task';

const t = texts({
  title: ['Timeline', '时间线'],
  technical: ['Technical details', '技术详情（英文）'],
  earlier: [(count: number) => `Show earlier events (${count})`, (count: number) => `显示更早的事件（${count}）`],
});

const kindLabel = labels({
  submitted: ['Submitted', '已提交'],
  waiting: ['Waiting', '等待中'],
  asked: ['Region asked', '已询价'],
  offered: ['Offer received', '收到报价'],
  declined: ['Region declined', '区域拒绝'],
  timed_out: ['No response in time', '响应超时'],
  awarded: ['Offer taken', '已选定报价'],
  accepted: ['Region accepted', '区域已接单'],
  bound: ['Placement recorded', '调度结果已确认'],
  staged: ['Inputs in place', '输入文件已就绪'],
  started: ['Program started', '程序已启动'],
  progress: ['Progress', '进度'],
  checkpoint: ['Checkpoint', '检查点'],
  frozen: ['Run frozen', '运行已冻结'],
  run_ended: ['Program ended', '程序已结束'],
  collected: ['Results collected', '结果已取回'],
  attempt_ended: ['Attempt ended', '本次尝试结束'],
  cancel_requested: ['Cancellation requested', '已请求取消'],
  resumed: ['Resumed', '已恢复'],
  gap: ['Events missing', '部分事件缺失'],
});

const TONES: Partial<Record<string, Tone>> = {
  started: 'accent',
  waiting: 'warning',
  declined: 'warning',
  timed_out: 'warning',
  frozen: 'warning',
  attempt_ended: 'warning',
  succeeded: 'success',
  failed: 'danger',
};

const SHOWN_AT_ONCE = 40;

type Event = Schema['EventView'];

async function eventPage(id: string, query: { limit: number; page_token?: string }) {
  const { data } = await http.GET('/v1/tasks/{id}/events', { params: { path: { id }, query } });
  // Only a request for an event stream gets text.
  return { data: data as Exclude<typeof data, string> };
}

export function useEvents(id: string): Query<Event[]> {
  return useQuery({
    // The path makes a task's event refresh this query.
    queryKey: ['all', '/v1/tasks/{id}/events', id],
    queryFn: () => allPages((query) => eventPage(id, query)),
  });
}

/** The details of these events describe the negotiation between regions, with its offers and leases. */
const NEGOTIATION = ['asked', 'offered', 'awarded', 'accepted', 'bound'];

function Step({ event, previous, technical }: { event: Event; previous?: Event; technical: boolean }): ReactNode {
  const isEnd = event.kind === 'ended';
  const user = /^principal:(.*)/s.exec(event.actor)?.[1];
  const [date, time] = dateTime(event.at).split(' ');
  const { reason, detail } = event;
  const showsDetails = technical || (language.get() === 'en' && !NEGOTIATION.includes(event.kind));
  const cause = reason && showsDetails && !detail.includes(reason.detail) ? detailOf(reason) : null;
  return (
    <li>
      <time className="muted wide-only" dateTime={event.at} title={dateTime(event.at)}>
        {previous && !dateTime(previous.at).startsWith(`${date}`) && <div>{date?.slice(5)}</div>}
        {time}
      </time>
      <span className={`timeline-dot tone-${TONES[isEnd ? event.state : event.kind] ?? 'neutral'}`} />
      <div className="timeline-text">
        <span>
          <strong>{isEnd ? stateLabel(event.state) : kindLabel(event.kind)}</strong>{' '}
          <span className="muted">{user ?? [event.region, event.pool].filter(Boolean).join(' / ')}</span>
        </span>
        {reason && <Reason code={reason.code} detail={cause} />}
        {showsDetails && detail && (
          <small className="muted" lang="en">
            {detail}
          </small>
        )}
      </div>
      {previous && (
        <small className="muted">+{duration(Math.max(0, Date.parse(event.at) - Date.parse(previous.at)))}</small>
      )}
    </li>
  );
}

export function Timeline({ task: { id } }: { task: Task }): ReactNode {
  const [shown, setShown] = useState(SHOWN_AT_ONCE);
  const [technical, setTechnical] = useState(false);
  const events = useEvents(id);
  const hidden = Math.max(0, (events.data?.length ?? 0) - shown);
  const more = hidden > 0 && (
    <Button size="small" onClick={() => setShown(shown * 4)}>
      {t.earlier(hidden)}
    </Button>
  );
  const actions = (
    <>
      {more}
      <Checkbox checked={technical} onChange={(event) => setTechnical(event.target.checked)}>
        {t.technical}
      </Checkbox>
    </>
  );
  return (
    <Panel title={t.title} actions={actions}>
      <Loaded query={events}>
        {(all) => (
          <ol className="timeline">
            {all.slice(hidden).map((event, index) => (
              <Step key={event.seq} event={event} previous={all[hidden + index - 1]} technical={technical} />
            ))}
          </ol>
        )}
      </Loaded>
    </Panel>
  );
}
