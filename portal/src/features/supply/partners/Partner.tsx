/** One partner: its record, its review, and what it supplies. */

import { Checkbox, Form } from 'antd';
import type { ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { api, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { did, reached, type Stateful } from '@/ui/outcomes';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Definitions } from '../pools/Definitions';
import { Activity, ReasonField, words, type Happening } from '../shared';
import { Account } from './Account';
import { Documents } from './Documents';
import {
  CompanyFields,
  ContactFields,
  enterpriseCode,
  names,
  PartnerState,
  SponsorFields,
  stateLabel,
  typedContacts,
  type Partner,
} from './fields';

const t = texts({
  back: ['Partners', '合作伙伴'],
  edit: ['Edit the partner', '编辑合作伙伴'],
  review: ['Review changes to its pools', '其资源变更需经审核'],
  pools: ['Pools', '资源池'],
  credit: ['Credit score', '信用评分'],
  evidence: ['Score and evidence', '评分与依据'],
});

type Action = Schema['PartnerAction'];

const actionLabel = labels({
  review: ['Begin review', '开始审核'],
  approve: ['Approve', '批准'],
  reject: ['Reject', '驳回'],
  suspend: ['Suspend', '暂停'],
  resume: ['Resume', '恢复'],
  end: ['End partnership', '终止合作'],
});

const actionHelp = labels({
  review: ['The partner will see that its application is being reviewed.', '合作伙伴将看到其申请正在审核。'],
  approve: ['This accepts all documents that are listed now.', '此操作将接受当前列出的全部资质材料。'],
  reject: ['The partner can apply again by uploading a document.', '合作伙伴可通过上传新材料重新申请。'],
  suspend: ['Its pools get no new work. Running work continues.', '其资源池将不再接收新任务，运行中的任务不受影响。'],
  resume: ['Its pools get work again.', '其资源池将重新接收任务。'],
  end: [
    'Its pools get no new work. Running work continues. This cannot be undone.',
    '其资源池将不再接收新任务，运行中的任务不受影响。此操作无法撤销。',
  ],
});

const eventLabel = labels({
  changed: ['Changed', '信息已修改'],
  resumed: ['Resumed', '已恢复'],
  'taken into review': ['Review began', '开始审核'],
  uploaded: ['Document uploaded', '已上传材料'],
  removed: ['Document removed', '已删除材料'],
});

function happening({ event, reason, at, user }: Schema['PartnerEvent']): Happening {
  const [, verb, document] = /^(\w+) document (.*)/.exec(event) ?? [];
  return { at, user, what: eventLabel(verb ?? stateLabel(event)), detail: document ? `#${document}` : reason };
}

const DECISIONS: Record<Partner['state'], Action[]> = {
  applied: ['end', 'reject', 'review', 'approve'],
  in_review: ['end', 'reject', 'approve'],
  rejected: ['end', 'review'],
  approved: ['end', 'suspend'],
  expired: ['end', 'suspend'],
  suspended: ['end', 'resume'],
  ended: [],
};

function Decisions({ partner }: { partner: Partner }): ReactNode {
  const { name, revision, state } = partner;
  const renewal =
    ['approved', 'expired', 'suspended'].includes(state) && partner.documents.some((one) => !one.accepted_by);
  return [...DECISIONS[state], ...(renewal ? (['approve'] as const) : [])].map((action) => {
    const adverse = ['reject', 'suspend', 'end'].includes(action);
    const decide = ({ reason }: { reason?: string }): Promise<Stateful> =>
      http.POST('/v1/partners/{partner}/decisions', {
        params: { path: { partner: name } },
        body: { action, reason, revision },
      });
    return (
      <DialogButton
        key={action}
        danger={adverse}
        label={actionLabel(action)}
        button={{ type: action === 'approve' ? 'primary' : 'default' }}
        title={`${actionLabel(action)}: ${name}`}
        description={actionHelp(action)}
        done={reached(name, stateLabel)}
        onSubmit={decide}
      >
        {adverse && <ReasonField />}
      </DialogButton>
    );
  });
}

function Edit({ partner }: { partner: Partner }): ReactNode {
  const sponsor = useAccess().can('partners');
  const save = (values: Partial<Partner>): Promise<unknown> =>
    http.PATCH('/v1/partners/{partner}', {
      params: { path: { partner: partner.name } },
      body: {
        ...values,
        enterprise: values.enterprise && enterpriseCode(values.enterprise),
        contacts: typedContacts(values.contacts ?? []),
        revision: partner.revision,
      },
    });
  return (
    <DialogButton
      label={common.edit}
      title={t.edit}
      confirm={common.save}
      width={760}
      initialValues={partner}
      done={did.save(partner.name)}
      onSubmit={save}
    >
      {sponsor && (
        <>
          <CompanyFields />
          <SponsorFields />
          <Form.Item name="review_required" valuePropName="checked">
            <Checkbox>{t.review}</Checkbox>
          </Form.Item>
        </>
      )}
      <ContactFields />
    </DialogButton>
  );
}

function PartnerPage({ partner }: { partner: Partner }): ReactNode {
  const { can, user } = useAccess();
  const { name, state } = partner;
  const own = partner.staff.includes(user);
  const actions = (
    <>
      {can('supply') && state !== 'ended' && <Edit partner={partner} />}
      {can('partners') && <Decisions partner={partner} />}
    </>
  );
  const contacts = partner.contacts.map(({ name: contact, email, phone }, index) => (
    <div key={index} className="comment plain-text">
      {contact}
      <small className="muted">{[email, phone].filter(Boolean).join(' · ')}</small>
    </div>
  ));
  return (
    <Page
      title={partner.legal_name}
      badge={<PartnerState partner={partner} />}
      description={name}
      back={{ to: '/supply/partners', label: t.back }}
      actions={actions}
    >
      <div className="with-aside">
        <div className="stack">
          <Panel>
            <Facts
              items={[
                [names.enterprise, <code>{partner.enterprise}</code>],
                [names.qualified, partner.qualified_until],
                [names.staff, partner.staff.join(', ') || common.none],
                [names.backends, partner.backends.join(', ') || common.none],
                [t.review, partner.review_required ? common.yes : common.no],
                [t.credit, (own || can('inspect')) && <Link to={`/supply/credit/partner:${name}`}>{t.evidence}</Link>],
              ]}
            />
          </Panel>
          <Documents partner={partner} />
          {(can('supply') || can('inspect')) && (
            <Panel title={t.pools} flush>
              <Definitions partner={name} />
            </Panel>
          )}
          {(own || can('cost')) && <Account partner={name} />}
        </div>
        <div className="stack">
          <Panel title={names.contacts}>
            <div className="stack">{contacts}</div>
          </Panel>
          <Panel title={words.history}>
            <Activity events={partner.history.map(happening)} />
          </Panel>
        </div>
      </div>
    </Page>
  );
}

export default function PartnerRoute(): ReactNode {
  const { name = '' } = useParams();
  // Not refreshed in the background, so that a decision applies to the revision that was reviewed.
  const query = api.useQuery(
    'get',
    '/v1/partners/{partner}',
    { params: { path: { partner: name } } },
    { refetchOnWindowFocus: false },
  );
  return <Loaded query={query}>{(partner) => <PartnerPage partner={partner} />}</Loaded>;
}
