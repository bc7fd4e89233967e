/** The form's fields for the `service` block. */

import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { TextField, useEditor } from './fields';

const t = texts({
  model: ['Name of the model', '模型名称'],
  modelHint: ['For an engine with the OpenAI API.', '适用于提供 OpenAI API 的推理引擎。'],
  replicas: ['Replicas', '副本数'],
  replicasHint: ['A number, or a range such as 0..8.', '数字，或 0..8 这样的范围。'],
  ready: ['Path of the readiness check', '就绪检查路径'],
});

export function ServiceFields(): ReactNode {
  const { draft } = useEditor();
  const ready = draft.keys(['service', 'ready']).length > 0 ? 'service.ready.path' : 'service.ready';
  const model = draft.keys(['service', 'model']).length > 0 ? 'service.model[0]' : 'service.model';
  return (
    <div className="task-fields">
      <TextField field={model} label={t.model} placeholder={common.none} hint={t.modelHint} />
      <TextField numeric field="service.replicas" label={t.replicas} placeholder="1" hint={t.replicasHint} />
      <TextField field={ready} label={t.ready} placeholder="/health" />
    </div>
  );
}
