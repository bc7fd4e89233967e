/** Votes to suspend, resume or expel a member. */

import { http } from '@/api/client';
import { texts } from '@/i18n';

const t = texts({
  suspend: ['Suspend', '暂停'],
  suspendTitle: [(region: string) => `Suspend ${region}`, (region: string) => `暂停 ${region} 的成员资格`],
  suspendEffect: [
    'It gets no new work and cannot write to the registry until it is resumed.',
    '恢复之前，该成员不会获得新任务，也不能写入注册表。',
  ],
  resume: ['Resume', '恢复'],
  resumeTitle: [(region: string) => `Resume ${region}`, (region: string) => `恢复 ${region} 的成员资格`],
  resumeEffect: ['Its suspension ends.', '该成员的暂停状态将被解除。'],
  expel: ['Expel', '除名'],
  expelTitle: [(region: string) => `Expel ${region}`, (region: string) => `将 ${region} 除名`],
  expelEffect: [
    'This is permanent: all its messages are rejected. To return, it needs a new invitation and an empty data folder.',
    '除名不可撤销，该成员的所有消息都将被拒绝。如需重新加入，须获得新的邀请并使用空的数据目录。',
  ],
});

export interface StandingTexts {
  label: string;
  title: string;
  effect: string;
  danger: boolean;
}

export interface StandingVote extends StandingTexts {
  cast: (reason?: string) => Promise<unknown>;
}

export function standingTexts(verb: 'suspend' | 'resume' | 'expel', region: string): StandingTexts {
  return {
    label: t[verb],
    title: t[`${verb}Title`](region),
    effect: t[`${verb}Effect`],
    danger: verb !== 'resume',
  };
}

/** The vote that gives a member the state `standing`. */
export function standingVote({ id, region }: { id: string; region: string }, standing: string): StandingVote {
  const params = { path: { member: id } };
  const verb = standing === 'active' ? 'resume' : standing === 'expelled' ? 'expel' : 'suspend';
  return {
    ...standingTexts(verb, region),
    cast: (reason) =>
      verb === 'resume'
        ? http.POST('/v1/members/{member}/resume', { params, body: {} })
        : http.POST(`/v1/members/{member}/${verb}`, { params, body: { reason: reason || undefined } }),
  };
}
