/** Bar and line charts. ECharts is loaded only when one is shown. */

import { lazy, Suspense, type ReactNode } from 'react';
import { Loading } from './states';
import type { Tone } from './Status';

export interface ChartProps {
  /** What the chart shows, for screen readers. Offer the figures as a table or an export too. */
  label: string;
  kind: 'bar' | 'line';
  categories: string[];
  /** Each has one value for each category; `null` is a gap. A series that counts a state has that state's tone. */
  series: { name: string; values: (number | null)[]; tone?: Tone }[];
  stacked?: boolean;
  /** Categories run down the side, for a ranking. */
  horizontal?: boolean;
  /** Writes each value at the end of its bar. */
  showsValues?: boolean;
  /** Formats a value in the tooltip, and on the axis unless `formatAxis` is given. */
  format: (value: number) => string;
  formatAxis?: (value: number) => string;
  max?: number;
  height?: number;
}

const Canvas = lazy(() => import('./ChartCanvas'));

export function Chart(props: ChartProps): ReactNode {
  return (
    <div role="img" aria-label={props.label} style={{ height: props.height ?? 260 }}>
      <Suspense fallback={<Loading />}>
        <Canvas {...props} />
      </Suspense>
    </div>
  );
}
