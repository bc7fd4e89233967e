/** The dictionary's releases with their changes, and the publication of a new one. */

import { useQuery } from '@tanstack/react-query';
import { Alert, Form } from 'antd';
import type { MethodResponse } from 'openapi-fetch';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, http, idempotencyKey, send } from '@/api/client';
import { allPages } from '@/api/lists';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { ChangeTable } from '@/ui/Changes';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { FilePicker } from '@/ui/FilePicker';
import { MISSING, number } from '@/ui/format';
import { required } from '@/ui/forms';
import { NodeDetail } from '@/ui/NodeDetail';
import { Facts } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';

const t = texts({
  releases: ['Releases', '版本'],
  release: ['Release', '版本'],
  issued: ['Issued', '发布日期'],
  publisher: ['Publisher', '发布方'],
  approvers: ['Approved by', '赞成方'],
  added: ['Entries added', '新增条目'],
  changed: ['Entries changed', '修改条目'],
  builtIn: ['built in', '内置'],
  publish: ['Publish a release', '发布新版本'],
  publishHelp: [
    'New entries apply at every member at once, and cannot be withdrawn. A change to an existing entry becomes a proposal that the members vote on. To write a release, download the active one, edit it and raise its number.',
    '新增条目会立即对所有成员生效，且无法撤回；对现有条目的修改将成为提案，由成员表决。可下载当前版本，编辑后递增版本号。',
  ],
  document: ['Release document (JSON)', '版本文件（JSON）'],
  published: [(release: number) => `Release ${release} is published`, (release: number) => `版本 ${release} 已发布`],
  proposed: ['Changes in the release have become a proposal', '该版本中的修改已成为提案'],
  proposedEffect: [
    'They affect existing entries, which stay as they are until enough members have voted for them.',
    '这些修改涉及现有条目，获得足够成员赞成之前，这些条目保持不变。',
  ],
  seeProposal: [(id: string) => `See proposal ${id}`, (id: string) => `查看提案 ${id}`],
  warnings: ['Check these entries', '请核对以下条目'],
  partlyApplied: [
    (release: number) => `Its new entries are published as release ${release}, and apply at every member`,
    (release: number) => `新增条目已作为版本 ${release} 发布，并对所有成员生效`,
  ],
});

type Release = MethodResponse<typeof http, 'get', '/v1/dictionary/releases'>['items'][number];
type Publication = MethodResponse<typeof http, 'post', '/v1/dictionary/releases'>;

/** The list of releases includes at most this many changes of each. */
const LISTED_CHANGES_MAX = 50;

const states = enumeration({ active: ['Active', '当前版本', 'success'], superseded: ['Superseded', '已被取代'] });

function AllChanges({ release }: { release: number }): ReactNode {
  const changes = useQuery({
    queryKey: ['all', '/v1/dictionary/releases/{release}/changes', release],
    queryFn: () =>
      allPages((query) =>
        http.GET('/v1/dictionary/releases/{release}/changes', { params: { path: { release }, query } }),
      ),
  });

  return <Loaded query={changes}>{(all) => <ChangeTable changes={all} />}</Loaded>;
}

function Details({ release: { release, sha256, approvers = [], changes = [] } }: { release: Release }): ReactNode {
  const isComplete = changes.length < LISTED_CHANGES_MAX;

  return (
    <div className="stack">
      <Facts
        items={[
          [t.approvers, approvers.join(', '), 'line'],
          ['SHA-256', sha256 && <code>{sha256}</code>, 'line'],
        ]}
      />
      {isComplete ? <ChangeTable changes={changes} /> : <AllChanges release={release} />}
    </div>
  );
}

export function Releases(): ReactNode {
  return (
    <DataTable<Release>
      label={t.releases}
      query={api.useQuery('get', '/v1/dictionary/releases', { params: { query: { limit: 1000 } } })}
      rowKey={(row) => row.release}
      empty={<Notice title={common.none} />}
      expandable={{
        columnTitle: <span className="visually-hidden">{common.details}</span>,
        rowExpandable: ({ sha256, changes }) => Boolean(sha256 || changes?.length),
        expandedRowRender: (release) => <Details release={release} />,
      }}
      columns={[
        { title: t.release, cell: (row) => <strong>{row.release}</strong> },
        { title: common.state, cell: ({ state }) => states.status(state) },
        { title: t.issued, cell: (row) => row.issued.slice(0, 10) },
        { title: t.publisher, cell: ({ publisher, sha256 }) => publisher ?? (sha256 ? MISSING : t.builtIn) },
        { title: t.added, align: 'right', secondary: true, cell: ({ added }) => number(added) },
        { title: t.changed, align: 'right', secondary: true, cell: ({ changed }) => number(changed) },
        {
          title: common.actions,
          align: 'right',
          cell: ({ release }) => (
            <a href={`/v1/dictionary/releases/${release}`} download={`release-${release}.json`}>
              {common.download}
            </a>
          ),
        },
      ]}
    />
  );
}

async function publish({ file }: { file: File }): Promise<Publication> {
  const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': idempotencyKey() };

  // Reading the file as text drops a byte order mark.
  const response = await send('/v1/dictionary/releases', { method: 'POST', headers, body: await file.text() });
  return (await response.json()) as Publication;
}

function outcome(publication: Publication): ReactNode {
  const { release, warnings = [] } = publication;
  const proposal = 'proposal' in publication ? publication.proposal : undefined;
  const applied = 'applied_release' in publication ? publication.applied_release : undefined;
  const warningLines = warnings.map((warning) => <NodeDetail key={warning}>{warning}</NodeDetail>);

  return (
    <div className="stack dialog">
      {proposal ? (
        <>
          {applied != null && <Alert type="success" showIcon title={t.partlyApplied(applied)} />}
          <Alert type="info" showIcon title={t.proposed} description={t.proposedEffect} />
          <Link to="/admin/members?tab=votes">{t.seeProposal(proposal.slice(0, 12))}</Link>
        </>
      ) : (
        <Alert type="success" showIcon title={t.published(release)} />
      )}
      {warnings.length > 0 && <Alert type="warning" showIcon title={t.warnings} description={warningLines} />}
    </div>
  );
}

export function PublishRelease(): ReactNode {
  return (
    <DialogButton label={t.publish} title={t.publish} description={t.publishHelp} onSubmit={publish} result={outcome}>
      <Form.Item name="file" label={t.document} rules={required()}>
        <FilePicker accept=".json" />
      </Form.Item>
    </DialogButton>
  );
}
