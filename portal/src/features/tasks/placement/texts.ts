import { labels } from '@/i18n';

export const termLabel = labels({
  price: ['Price', '价格'],
  start: ['Load and start', '负载与启动'],
  data: ['Data transfer', '数据传输'],
  latency: ['Latency', '时延'],
  carbon: ['Carbon', '碳排放'],
  keep: ['Broken commitments', '违约率'],
  fragmentation: ['Fragmentation', '碎片化'],
  affinity: ['Preferences', '调度偏好'],
  waiting: ['Past waits', '历史等待'],
  running: ['Past run times', '历史运行时长'],
  failure: ['Past failures', '历史失败率'],
  external: ['External scorer', '外部评分'],
  credit: ['Credit', '信用评分'],
});

export const clauseLabel = labels({
  region: ['State of the region', '区域状态'],
  residency: ['Residency', '数据驻留'],
  regions: ['Allowed regions', '指定区域'],
  cities: ['Allowed cities', '指定城市'],
  filter: ['Filter', '筛选条件'],
  prefix: ['Identifier prefix', '标识前缀'],
  payload: ['Command or image', '命令或镜像'],
  chips: ['Chips', '加速卡'],
  shape: ['Server size', '服务器规格'],
  budget: ['Budget', '预算'],
  capacity: ['Free capacity', '空闲算力'],
  volumes: ['Volumes', '存储卷'],
  on_partition: ['Behaviour in a partition', '网络分区策略'],
  credit: ['Credit score', '信用评分'],
});

export const answerLabel = labels({
  chosen: ['Chosen', '已选中'],
  offered: ['Offered', '已报价'],
  declined: ['Declined', '已拒绝'],
  timed_out: ['No response', '未响应'],
  asked: ['Asked', '已询价'],
  not_asked: ['Not asked', '未询价'],
});

export const firmnessLabel = labels({
  held: ['Held', '已锁定'],
  reserved: ['Reserved', '已预留'],
  estimate: ['Estimate', '仅为估计'],
});
