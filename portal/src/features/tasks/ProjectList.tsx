/** What the pages that list one project's services, workspaces, volumes or datasets share. */

import { Select } from 'antd';
import type { ReactNode } from 'react';
import { common } from '@/i18n/common';
import { Panel } from '@/ui/Page';
import { Loaded, NoPermission } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { useProjects } from './choices';

export interface InProject {
  project: string;
}

/** Renders `list` for the project in the address, or else for a default one that the user may view. */
export function ChosenProject({ list: List }: { list: (props: InProject) => ReactNode }): ReactNode {
  const [params] = useQueryParams();
  return (
    <Loaded query={useProjects('view')}>
      {(projects) => {
        const project = [params.project, 'default', projects[0]].find((name) => name && projects.includes(name));
        return project ? <List project={project} /> : <NoPermission />;
      }}
    </Loaded>
  );
}

/** A table below a toolbar that switches the project. */
export function ProjectPanel(props: InProject & { actions?: ReactNode; children: ReactNode }): ReactNode {
  const [, change] = useQueryParams();
  return (
    <Panel flush>
      <div className="toolbar">
        <Select
          showSearch
          aria-label={common.project}
          popupMatchSelectWidth={false}
          value={props.project}
          options={useProjects('view').data?.map((value) => ({ value }))}
          onChange={(project) => change({ project, name: null })}
        />
        <span className="spacer" />
        {props.actions}
      </div>
      {props.children}
    </Panel>
  );
}
