/** The partners that this region sponsors, and the application for a new one. */

import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { useNavigate } from 'react-router';
import { api, body, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { MISSING } from '@/ui/format';
import { required } from '@/ui/forms';
import { Page, Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { usePaging } from '@/ui/url';
import { PartnerLink } from '../shared';
import {
  CompanyFields,
  ContactFields,
  enterpriseCode,
  names,
  PartnerState,
  SponsorFields,
  typedContacts,
} from './fields';

const t = texts({
  title: ['Partners', '合作伙伴'],
  description: [
    'Suppliers without a node of their own, which this region sponsors.',
    '由本区域担保接入、自身不运行节点的供应商。',
  ],
  apply: ['Apply as a partner', '申请成为合作伙伴'],
  add: ['Add a partner', '添加合作伙伴'],
  submit: ['Apply', '提交申请'],
  shortName: ['Short name', '简称'],
  shortNameHelp: [
    'Lower-case letters, digits and hyphens. It cannot be changed.',
    '由小写字母、数字和连字符组成，之后不可修改。',
  ],
  toReview: ['Documents to review', '有待审材料'],
  none: ['No partners', '暂无合作伙伴'],
  noneHelp: [
    'A partner applies, uploads its qualification documents, and is then approved.',
    '合作伙伴需先提交申请并上传资质材料，经批准后方可接入。',
  ],
  applied: ['The application is recorded', '申请已登记'],
});

function Apply(): ReactNode {
  const sponsor = useAccess().can('partners');
  const navigate = useNavigate();
  const apply = async (values: Schema['PartnerApplication']): Promise<void> => {
    const application = {
      ...values,
      enterprise: enterpriseCode(values.enterprise),
      contacts: typedContacts(values.contacts),
    };
    await navigate((await body(http.POST('/v1/partners', { body: application }))).name);
  };
  const label = sponsor ? t.add : t.apply;
  return (
    <DialogButton
      label={label}
      button={{ type: 'primary' }}
      title={label}
      confirm={sponsor ? common.add : t.submit}
      width={760}
      initialValues={{ contacts: [{ name: '' }] }}
      done={t.applied}
      onSubmit={apply}
    >
      <Form.Item name="name" label={t.shortName} extra={t.shortNameHelp} rules={required()}>
        <Input />
      </Form.Item>
      <CompanyFields />
      {sponsor && <SponsorFields />}
      <ContactFields />
    </DialogButton>
  );
}

export default function Partners(): ReactNode {
  const { can } = useAccess();
  const paging = usePaging();
  const query = api.useQuery('get', '/v1/partners', { params: { query: paging.query } }, POLL);
  const mayApply = can('supply') && (can('partners') || query.data?.items.length === 0);
  return (
    <Page title={t.title} description={t.description} actions={mayApply && <Apply />}>
      <Panel flush>
        <DataTable
          label={t.title}
          query={query}
          paging={paging}
          rowKey={(partner) => partner.name}
          empty={<Notice title={t.none}>{t.noneHelp}</Notice>}
          columns={[
            { title: common.name, cell: (partner) => <PartnerLink name={partner.name} /> },
            { title: names.legalName, wrap: true, cell: (partner) => partner.legal_name },
            {
              title: common.state,
              cell: (partner) => (
                <span className="row">
                  <PartnerState partner={partner} />
                  {partner.state !== 'ended' && partner.documents.some((one) => !one.accepted_by) && (
                    <Status tone="warning">{t.toReview}</Status>
                  )}
                </span>
              ),
            },
            { title: names.enterprise, secondary: true, cell: (partner) => <code>{partner.enterprise}</code> },
            { title: names.qualified, cell: (partner) => partner.qualified_until ?? MISSING },
            { title: names.staff, wrap: true, secondary: true, cell: (partner) => partner.staff.join(', ') || MISSING },
          ]}
        />
      </Panel>
    </Page>
  );
}
