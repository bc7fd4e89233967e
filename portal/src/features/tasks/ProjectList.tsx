/** What the pages that show one project's work, data or secrets share. */

import { Select } from 'antd';
import type { ReactNode } from 'react';
import type { Permission } from '@/api/session';
import { common } from '@/i18n/common';
import { Panel } from '@/ui/Page';
import { ProjectContext } from '@/ui/project';
import { Loaded, NoPermission } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { useProjects } from './choices';
import { rememberProject, useCurrentProject } from './currentProject';

export interface InProject {
  project: string;
}

interface CurrentProjectProps {
  /** What the user needs there. */
  permission?: Permission;
  children: (project: string) => ReactNode;
}

/** Renders its children for the current project, or else lets the user choose another. */
export function CurrentProject({ permission = 'view', children }: CurrentProjectProps): ReactNode {
  const project = useCurrentProject();
  return (
    <Loaded query={useProjects(permission)}>
      {(projects) => {
        if (projects.length === 0) return <NoPermission />;
        if (projects.includes(project)) return <ProjectContext value={project}>{children(project)}</ProjectContext>;

        return (
          <ProjectPanel project={project} permission={permission}>
            <NoPermission />
          </ProjectPanel>
        );
      }}
    </Loaded>
  );
}

interface ProjectPanelProps extends InProject {
  permission?: Permission;
  actions?: ReactNode;
  children: ReactNode;
}

/** A table below a toolbar that switches the current project. */
export function ProjectPanel({ project, permission = 'view', actions, children }: ProjectPanelProps): ReactNode {
  const [, change] = useQueryParams();
  return (
    <Panel flush>
      <div className="toolbar">
        <Select
          showSearch
          aria-label={common.project}
          popupMatchSelectWidth={false}
          value={project}
          options={useProjects(permission).data?.map((value) => ({ value }))}
          onChange={(chosen) => {
            rememberProject(chosen);
            change({ project: chosen, name: null });
          }}
        />
        <span className="spacer" />
        {actions}
      </div>
      {children}
    </Panel>
  );
}
