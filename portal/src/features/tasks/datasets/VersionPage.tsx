/** One version of a dataset, and what it was made from. */

import type { ReactNode } from 'react';
import { useParams } from 'react-router';
import { Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Lineage } from '../lineage/Lineage';
import { CurrentProject, type InProject } from '../ProjectList';
import { versionsPath } from './paths';
import { useVersion, VersionFacts } from './VersionFacts';

function Version({ project }: InProject): ReactNode {
  const { name = '', version = '' } = useParams();
  return (
    <Loaded query={useVersion(project, `${name}@${version}`)}>
      {(dataset) => (
        <Page title={dataset.reference} back={{ to: versionsPath(project, name), label: name }}>
          <Panel>
            <VersionFacts dataset={dataset} />
          </Panel>
          <Lineage key={dataset.reference} project={project} subject={`data:${dataset.reference}`} />
        </Page>
      )}
    </Loaded>
  );
}

export default function VersionPage(): ReactNode {
  return <CurrentProject>{(project) => <Version project={project} />}</CurrentProject>;
}
