/** The form: the fields that most work needs, and below them the rest in folds. */

import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Panel } from '@/ui/Page';
import { Data, Secrets } from './Data';
import { Environment, EnvironmentFile } from './Environment';
import { TextField, useEditor } from './fields';
import { Checkpoint, CodeFolder, Inputs, otherInputs, Outputs } from './Files';
import { Fold } from './Fold';
import type { Kind } from './kinds';
import { Program, Variables } from './Program';
import { ChipsAndTime, Constraints, ServerSize, TaskLimits } from './Requirements';
import { ServiceFields } from './ServiceFields';
import type { Uploads } from './useUploads';

const t = texts({
  serviceName: ['Lower-case letters, digits and hyphens.', '使用小写字母、数字和连字符。'],
  more: ['More settings', '更多设置'],
  inYaml: ['Any other field is set in YAML, and the form keeps it.', '其他字段请在 YAML 中设置，表单会保留这些字段。'],
  data: ['Data and models', '数据与模型'],
  dataAbout: ['Files, datasets, models, volumes', '文件、数据集、模型、存储卷'],
  environment: ['Environment', '运行环境'],
  environmentAbout: ['Image, Python packages, variables, secrets', '镜像、Python 软件包、环境变量、密钥'],
  size: ['Server size', '服务器规格'],
  sizeAbout: ['Cores, memory, storage', 'CPU、内存、存储'],
  checkpoints: ['Checkpoints', '检查点'],
  checkpointsAbout: ['Continue after an interruption', '中断后继续运行'],
  limits: ['Sweep and limits', '批量运行与限制'],
  limitsAbout: ['Start, attempts, budget, notifications', '启动时间、尝试次数、预算、通知'],
  place: ['Where it runs', '运行位置'],
  placeAbout: ['Regions, spot capacity, priority', '区域、抢占式算力、优先级'],
});

const ENVIRONMENT = ['image', 'environment.packages', 'environment.python', 'environment.setup', 'env', 'secrets'];
const SIZE = ['resources.cpu', 'resources.memory', 'resources.storage', 'ranks'];
const LIMITS = ['sweep', 'array', 'start', 'deadline', 'retry.max_attempts', 'budget', 'notify'];
const PLACE = ['objective', 'capacity', 'placement', 'priority'];

interface TaskFormProps {
  kind: Kind;
  project: string;
  uploads: Uploads;
  /** Whether it edits something that exists under this name. */
  isNamed: boolean;
}

export function TaskForm({ kind, project, uploads, isNamed }: TaskFormProps): ReactNode {
  const { draft } = useEditor();
  const nameHint = kind === 'service' && !isNamed ? t.serviceName : undefined;
  return (
    <>
      <Panel>
        <div className="stack">
          <TextField field="name" label={common.name} hint={nameHint} disabled={isNamed} />
          <CodeFolder uploads={uploads}>
            <EnvironmentFile />
          </CodeFolder>
          {kind !== 'workspace' && <Program isService={kind === 'service'} />}
          <ChipsAndTime kind={kind} />
          {kind === 'task' && <Outputs />}
          {kind === 'service' && <ServiceFields />}
        </div>
      </Panel>
      <Panel title={t.more} description={t.inYaml} flush>
        <Fold
          title={t.data}
          about={t.dataAbout}
          fields={['volumes']}
          hasValue={otherInputs(draft).length > 0 || uploads.open.some(({ part }) => part === 'data')}
        >
          <Inputs uploads={uploads} />
          <Data project={project} />
        </Fold>
        <Fold title={t.environment} about={t.environmentAbout} fields={ENVIRONMENT}>
          <Environment uploads={uploads} />
          <Variables />
          <Secrets project={project} />
        </Fold>
        <Fold title={t.size} about={t.sizeAbout} fields={SIZE}>
          <ServerSize kind={kind} />
        </Fold>
        {kind === 'task' && (
          <>
            <Fold title={t.checkpoints} about={t.checkpointsAbout} fields={['checkpoint']}>
              <Checkpoint uploads={uploads} />
            </Fold>
            <Fold title={t.limits} about={t.limitsAbout} fields={LIMITS}>
              <TaskLimits />
            </Fold>
          </>
        )}
        <Fold title={t.place} about={t.placeAbout} fields={PLACE}>
          <Constraints />
        </Fold>
      </Panel>
    </>
  );
}
