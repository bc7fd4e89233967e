import { BarChart, LineChart } from 'echarts/charts';
import { GridComponent, LegendScrollComponent, TooltipComponent } from 'echarts/components';
import { init, use as register, type ECharts, type EChartsCoreOption } from 'echarts/core';
import { CanvasRenderer } from 'echarts/renderers';
import { useEffect, useRef, type ReactNode } from 'react';
import { FONT, usePalette, type Palette } from '@/app/theme';
import type { ChartProps } from './Chart';
import { MISSING } from './format';
import type { Tone } from './Status';

register([BarChart, LineChart, GridComponent, LegendScrollComponent, TooltipComponent, CanvasRenderer]);

/** Distinguishable on both themes. Green, amber and red are left out, because they stand for states. */
const COLORS = ['#3b74f0', '#c084fc', '#38bdf8', '#8793a8', '#b83bb0', '#0e7f9b', '#a1785c', '#6d4fd6', '#b4c6f5'];

/** The hues of `Status`, bright enough for an area. */
const TONES: Record<Tone, string> = {
  success: '#22a565',
  accent: '#3b74f0',
  warning: '#f59e0b',
  danger: '#e5484d',
  neutral: '#8793a8',
};

function option(props: ChartProps, colors: Palette): EChartsCoreOption {
  const { kind, series, stacked, horizontal, showsValues } = props;
  const isWhole = series.every(({ values }) => values.every((value) => value === null || Number.isInteger(value)));
  const text = { color: colors.muted };
  const categoryAxis = {
    type: 'category',
    data: props.categories,
    inverse: horizontal,
    axisTick: { show: false },
    axisLine: { lineStyle: { color: colors.control } },
    axisLabel: { ...text, hideOverlap: true, width: 130, overflow: 'truncate' },
  };
  const valueAxis = {
    type: 'value',
    max: props.max,
    splitNumber: 4,
    minInterval: isWhole ? 1 : undefined,
    splitLine: { lineStyle: { color: colors.border, type: 'dashed' } },
    axisLabel: { ...text, hideOverlap: true, formatter: props.formatAxis ?? props.format },
  };
  return {
    animation: false,
    color: COLORS,
    textStyle: { fontFamily: FONT },
    grid: {
      left: 4,
      right: showsValues ? 56 : 12,
      top: 12,
      bottom: series.length > 1 ? 52 : 4,
      outerBoundsMode: 'same',
    },
    legend: {
      show: series.length > 1,
      type: 'scroll',
      bottom: 0,
      icon: 'circle',
      itemWidth: 9,
      textStyle: text,
      pageTextStyle: text,
    },
    tooltip: {
      trigger: 'axis',
      // Drawn on the canvas. The default builds HTML with inline styles, which the CSP forbids.
      renderMode: 'richText',
      confine: true,
      backgroundColor: colors.raised,
      borderColor: colors.border,
      textStyle: { color: colors.text },
      valueFormatter: (value: unknown) => (typeof value === 'number' ? props.format(value) : MISSING),
    },
    xAxis: horizontal ? valueAxis : categoryAxis,
    yAxis: horizontal ? categoryAxis : valueAxis,
    series: series.map(({ name, values, tone }) => ({
      type: kind,
      name,
      color: tone && TONES[tone],
      data: values,
      label: {
        ...text,
        show: Boolean(showsValues),
        position: horizontal ? 'right' : 'top',
        formatter: ({ value }: { value: unknown }) => (typeof value === 'number' ? props.format(value) : ''),
      },
      stack: stacked ? 'total' : undefined,
      barMaxWidth: horizontal ? 18 : 32,
      itemStyle: { borderRadius: stacked ? 0 : 3 },
      // A single point has no line to show it.
      showSymbol: values.filter((value) => value !== null).length < 16,
      symbol: 'circle',
      symbolSize: 6,
      areaStyle: kind === 'line' && (stacked || series.length === 1) ? { opacity: 0.1 } : undefined,
    })),
  };
}

export default function ChartCanvas(props: ChartProps): ReactNode {
  const colors = usePalette();
  const element = useRef<HTMLDivElement>(null);
  const chart = useRef<ECharts>(null);

  useEffect(() => {
    if (!element.current) return undefined;
    const instance = init(element.current);
    const observer = new ResizeObserver(() => instance.resize());
    observer.observe(element.current);
    chart.current = instance;
    return () => {
      observer.disconnect();
      instance.dispose();
    };
  }, []);
  useEffect(() => chart.current?.setOption(option(props, colors), { replaceMerge: ['series'] }), [props, colors]);

  return <div ref={element} className="chart" />;
}
