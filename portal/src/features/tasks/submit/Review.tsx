/** The project, the result of validation, and the way to the offers. */

import { CheckCircleFilled } from '@ant-design/icons';
import { Button, Checkbox, Select } from 'antd';
import { useId, useState, type ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { duration } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { Panel } from '@/ui/Page';
import { ErrorAlert } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { useProjects } from '../choices';
import { defaultStart, type Submission, type Submitted } from '../commands';
import type { Task } from '../task';
import { Cautions } from './Cautions';
import type { Draft } from './draft';
import type { Kind } from './kinds';
import { LaunchService, LaunchWorkspace, type LaunchProps } from './Launch';
import { PlanDialog } from './PlanDialog';
import type { Uploads } from './useUploads';
import type { Problem, Validation } from './useValidation';

const t = texts({
  title: ['Submit', '提交'],
  valid: ['No errors found.', '未发现错误。'],
  checking: ['Checking…', '正在校验…'],
  line: [(line: number) => `Line ${line}`, (line: number) => `第 ${line} 行`],
  limit: [(time: string) => `The run is stopped after ${time}.`, (time: string) => `运行 ${time}后将被终止。`],
  resume: ["Start from the earlier task's checkpoint", '从原任务的检查点继续'],
  offers: ['Get offers', '获取报价'],
  nothingYet: ['You see the offers and their prices before anything runs.', '确认报价和价格之后，任务才会运行。'],
});

interface ReviewProps {
  kind: Kind;
  draft: Draft;
  project: string;
  onProject: (project: string) => void;
  earlier?: Task;
  /** The name of the service that is being edited. */
  edited?: string;
  validation: Validation;
  uploads: Uploads;
  resumes?: boolean;
  onResumes: (resumes: boolean) => void;
  onLocate: (problem: Problem) => void;
  onSubmitted: (task: Submitted) => void;
  onStarted: LaunchProps['onStarted'];
}

export function Review({
  kind,
  draft,
  project,
  onProject,
  earlier,
  edited,
  validation,
  uploads,
  resumes = earlier && defaultStart(earlier) !== 'fresh',
  onResumes,
  onLocate,
  onSubmitted,
  onStarted,
}: ReviewProps): ReactNode {
  const id = useId();
  const [params] = useQueryParams();
  const projects = useProjects('submit').data ?? [];
  const { problems, document, warnings } = validation;
  // A checkpoint stays in its project.
  const resume = resumes && earlier?.project === project ? earlier.id : undefined;
  const [submission, setSubmission] = useState<Submission>();
  const ask = (): void => setSubmission(document ? { document, project, from: { resume } } : undefined);
  const disabled = !document || uploads.problems.length > 0;
  const launch = { draft, project, disabled, onStarted };
  return (
    <Panel title={t.title}>
      <div className="stack">
        <div className="field">
          <label htmlFor={id}>{common.project}</label>
          <Select
            id={id}
            showSearch
            disabled={uploads.open.length > 0 || Boolean(edited)}
            value={project}
            options={projects.map((value) => ({ value }))}
            onChange={onProject}
          />
        </div>
        {earlier && (
          <Checkbox
            checked={Boolean(resume)}
            disabled={earlier.project !== project}
            onChange={(event) => onResumes(event.target.checked)}
          >
            {t.resume}
          </Checkbox>
        )}
        <div className="problems" role="status">
          {problems.map((problem, index) => (
            <div key={index}>
              <button type="button" className="tone-danger" onClick={() => onLocate(problem)}>
                <strong>
                  {[params.mode === 'yaml' && problem.line && t.line(problem.line), problem.field]
                    .filter(Boolean)
                    .join(' · ')}
                </strong>
                {problem.message}
              </button>
              <NodeDetail>{problem.original}</NodeDetail>
            </div>
          ))}
          {uploads.problems.map((problem, index) => (
            <div key={index}>{problem}</div>
          ))}
          {problems.length === 0 && validation.pending && <span className="muted">{t.checking}</span>}
          {!disabled && (
            <span>
              <CheckCircleFilled className="valid-mark" aria-hidden /> {t.valid}
            </span>
          )}
        </div>
        <ErrorAlert error={validation.error} />
        {kind === 'workspace' && <LaunchWorkspace {...launch} />}
        {kind === 'service' && <LaunchService {...launch} edited={edited} />}
        {kind === 'task' && (
          <>
            <Button type="primary" size="large" disabled={disabled} onClick={ask}>
              {t.offers}
            </Button>
            <small className="muted">{t.nothingYet}</small>
            {typeof document?.max_runtime === 'number' && (
              <strong>{t.limit(duration(document.max_runtime * 1000))}</strong>
            )}
            {document && <Cautions document={document} warnings={warnings} />}
          </>
        )}
      </div>
      {submission && (
        <PlanDialog submission={submission} onSubmitted={onSubmitted} onClose={() => setSubmission(undefined)} />
      )}
    </Panel>
  );
}
