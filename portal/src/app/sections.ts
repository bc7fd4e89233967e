import { admin } from '@/features/admin/section';
import { analysis } from '@/features/analysis/section';
import { billing, cost } from '@/features/billing/section';
import { overview } from '@/features/overview/section';
import { machines, prices, resources } from '@/features/resources/section';
import { supply } from '@/features/supply/section';
import { data, runs, services, workspaces } from '@/features/tasks/section';
import type { Section } from './section';

const OWN_WORK = [runs, workspaces, services, machines, data, prices, cost];
const REGION = [resources, supply, billing, analysis, admin];

export const SECTIONS: Section[] = [overview, ...OWN_WORK, ...REGION];
