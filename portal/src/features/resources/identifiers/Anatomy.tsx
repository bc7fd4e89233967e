/** An identifier, coloured by part, and the meaning of each field. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { CopyButton } from '@/ui/Copy';
import { bytes, decimalBytes, flops, number } from '@/ui/format';
import { nameOf } from '../codes';
import '../resources.css';
import { fieldLabel, partLabel, PARTS, partsOf, segmentsOf, type Segments } from './segments';

const t = texts({
  unstated: ['Not stated', '未声明'],
  any: ['Any', '不限'],
  none: ['None', '无'],
  differs: [
    (computed: string) => `The stated compute differs from the chips' peak in the dictionary, which gives ${computed}.`,
    (computed: string) => `声明的算力与按数据字典中芯片峰值计算的结果（${computed}）不一致。`,
  ],
});

export function CpiText({ cpi }: { cpi: string }): ReactNode {
  const parts = partsOf(cpi);
  return (
    <div>
      <code className="cpi">
        {parts ? 'cpi:1:' : cpi}
        {PARTS.map(({ key, tone }, index) => {
          const text = parts?.[index];
          return (
            text && [
              ['', '.', '.', ''][index],
              <span key={key} className={`tone-${tone}`}>
                {text}
              </span>,
            ]
          );
        })}
        {parts && `~${parts[4]}`}
      </code>{' '}
      <CopyButton text={cpi} />
    </div>
  );
}

function meanings({ attributes, capabilities }: Schema['Description']): Segments {
  const { server, bandwidth_mbps: mbps } = attributes;
  const size = (value: number | null | undefined, format = decimalBytes): string =>
    value == null ? t.unstated : format(value);
  const stated = capabilities.capacity;
  return {
    industry: nameOf(attributes.industry),
    city: nameOf(attributes.city),
    resource_type: nameOf(attributes.resource_type),
    service_type: nameOf(capabilities.service_type),
    capacity: stated ? `${flops(stated.gflops * 1e9)} ${stated.precision.toUpperCase()}` : t.unstated,
    storage: size(attributes.storage_bytes),
    bandwidth: mbps == null ? t.unstated : `${number(mbps / 1000, 3)} Gbit/s`,
    chips: attributes.chips.map(({ model, count }) => `${number(count)} × ${nameOf(model)}`).join(', ') || t.none,
    server_type: nameOf(server.server_type),
    cpu_model: nameOf(server.cpu_model),
    memory: size(server.memory_bytes, bytes),
    server_storage: size(server.storage_bytes),
  };
}

export function Anatomy({ description }: { description: Schema['Description'] }): ReactNode {
  const [segments, meaning] = [segmentsOf(description.cpi), meanings(description)];
  const check = description.capabilities.capacity_check;
  return (
    <div className="stack">
      <CpiText cpi={description.cpi} />
      {check.verdict === 'differs' && (
        <Alert type="warning" showIcon title={t.differs(flops(check.computed_gflops * 1e9))} />
      )}
      <div className="cpi-parts">
        {PARTS.filter((part) => part.fields.some((field) => segments[field])).map(({ key, tone, fields }) => (
          <div key={key}>
            <h3 className={`tone-${tone}`}>{partLabel(key)}</h3>
            <dl>
              {fields.map((field) => {
                const code = segments[field];
                const words = code === 'ANY' ? t.any : meaning[field];
                return (
                  code && (
                    <div key={field}>
                      <dt>{fieldLabel(field)}</dt>
                      <dd>
                        {words ?? code}
                        {words && <code className="muted">{code}</code>}
                      </dd>
                    </div>
                  )
                );
              })}
            </dl>
          </div>
        ))}
      </div>
    </div>
  );
}
