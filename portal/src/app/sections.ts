import { admin } from '@/features/admin/section';
import { analysis } from '@/features/analysis/section';
import { billing } from '@/features/billing/section';
import { overview } from '@/features/overview/section';
import { resources } from '@/features/resources/section';
import { supply } from '@/features/supply/section';
import { tasks } from '@/features/tasks/section';
import type { Section } from './section';

export const SECTIONS: Section[] = [overview, tasks, resources, supply, billing, analysis, admin];
