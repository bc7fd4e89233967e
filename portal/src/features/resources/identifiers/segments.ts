/** Splits an identifier's canonical text into its fields, for display. The node does all checking (docs/reference/cpi.abnf). */

import { labels } from '@/i18n';

export const PARTS = [
  { key: 'x', tone: 'accent', fields: ['enterprise', 'industry', 'city', 'zone'] },
  { key: 'y', tone: 'success', fields: ['resource_type', 'service_type', 'capacity', 'storage', 'bandwidth', 'chips'] },
  {
    key: 'server',
    tone: 'warning',
    fields: ['server_type', 'cpu_model', 'cores', 'memory', 'server_storage', 'servers'],
  },
  { key: 'z', tone: 'neutral', fields: ['address', 'chip_type', 'chip_model', 'chip_uid', 'extensions'] },
] as const;

export type Field = (typeof PARTS)[number]['fields'][number];
export type Segments = Partial<Record<Field, string>>;

export const partLabel = labels({
  x: ['X · Owner and place', 'X · 主体与位置'],
  y: ['Y · Resource', 'Y · 算力资源'],
  server: ['Y′ · Server', 'Y′ · 服务器'],
  z: ['Z · Path', 'Z · 算力路径'],
});

export const fieldLabel = labels({
  enterprise: ['Enterprise', '企业'],
  industry: ['Industry', '行业'],
  city: ['City', '城市'],
  zone: ['Zone', '可用区'],
  resource_type: ['Resource type', '资源类型'],
  service_type: ['Service type', '服务类型'],
  capacity: ['Compute', '算力规模'],
  storage: ['Storage', '存储'],
  bandwidth: ['Bandwidth', '带宽'],
  chips: ['Chips', '加速卡'],
  server_type: ['Server type', '服务器类型'],
  cpu_model: ['CPU', 'CPU 型号'],
  cores: ['Cores', '核数'],
  memory: ['Memory', '内存'],
  server_storage: ['Local storage', '本地存储'],
  servers: ['Servers', '服务器数量'],
  address: ['Address', '算力地址'],
  chip_type: ['Chip type', '芯片类别'],
  chip_model: ['Chip model', '芯片型号'],
  chip_uid: ['Chip id', '芯片编号'],
  extensions: ['Extensions', '扩展'],
});

/** The texts of X, Y, Y′ and Z with its extensions, and the checksum; `null` for a version other than 1. */
export function partsOf(cpi: string): string[] | null {
  return /^cpi:1:([^.]+)\.([^.]+)\.([^/~]+)(.*)~(\w+)$/.exec(cpi)?.slice(1) ?? null;
}

export function segmentsOf(cpi: string): Segments {
  const [x, y, server, rest = ''] = partsOf(cpi) ?? [];
  const [path = '', ...extensions] = rest.split('~');
  const values = [x?.split('-'), y?.split('-'), server?.split('-'), path.split('/').slice(1)];
  const pairs = PARTS.flatMap((part, index) => part.fields.map((field, at) => [field, values[index]?.[at]]));
  return { ...Object.fromEntries(pairs), extensions: extensions.join(' ') || undefined };
}

/** The models and quantities in the field `chips`. */
export function chipsOf({ chips = '' }: Segments): { model: string; count: number }[] {
  return [...chips.matchAll(/([A-Z][A-Z0-9]*)_(\d+)/g)].map(([, model = '', count]) => ({
    model,
    count: Number(count),
  }));
}
