import { DownloadOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { CodeBlock } from '@/ui/Copy';
import { download } from '@/ui/download';
import { Facts, Panel } from '@/ui/Page';
import { enumeration } from '@/ui/enumeration';
import { w } from './words';

const t = texts({
  title: ['Signatures', '签名'],
  verify: ['Anyone can check the signed copy without a node:', '任何人都可以离线校验签名副本：'],
});

const verdicts = enumeration({
  signed: ['Signed', '已签名', 'success'],
  waiting: ['Not signed yet', '尚未签名'],
  refused: ['Objected', '已提出异议', 'danger'],
});

interface SignaturesProps {
  /** The CLI's noun for the document. */
  kind: 'receipt' | 'statement';
  /** As the API returned it, which is what `verify` reads. */
  document: { provider: string; buyer: string; evidence?: string | null };
  buyer: 'signed' | 'waiting' | 'refused';
}

export function Signatures({ kind, document, buyer }: SignaturesProps): ReactNode {
  const file = `${kind}.json`;
  return (
    <Panel title={t.title}>
      <div className="stack">
        <Facts
          items={[
            [`${w.provider} · ${document.provider}`, verdicts.status(document.evidence ? 'signed' : 'waiting')],
            [`${w.buyer} · ${document.buyer}`, verdicts.status(document.evidence ? buyer : 'waiting')],
          ]}
        />
        {document.evidence && (
          <>
            <small className="muted">{t.verify}</small>
            <CodeBlock text={`causeway ${kind} verify ${file}`} />
            <Button
              icon={<DownloadOutlined aria-hidden />}
              onClick={() => download(file, JSON.stringify(document, null, 2), 'application/json')}
            >
              {w.signedCopy}
            </Button>
          </>
        )}
      </div>
    </Panel>
  );
}
