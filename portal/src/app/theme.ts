/** The light and dark palettes. Every text colour has a contrast of at least 4.5 on its backgrounds. */

import { theme as antd, type MappingAlgorithm, type ThemeConfig } from 'antd';
import { createPreference, createStore } from '@/store';

export const themeChoice = createPreference('theme', ['system', 'light', 'dark'], 'system');

const media = matchMedia('(prefers-color-scheme: dark)');
const systemIsDark = createStore(media.matches);
media.addEventListener('change', () => systemIsDark.set(media.matches));

export function useDark(): boolean {
  const [choice, system] = [themeChoice.use(), systemIsDark.use()];
  return choice === 'system' ? system : choice === 'dark';
}

const LIGHT = {
  page: '#f5f6f8',
  surface: '#ffffff',
  raised: '#ffffff',
  subtle: '#f8f9fb',
  border: '#e3e6eb',
  control: '#c6ccd6',
  text: '#161b26',
  muted: '#586174',
  accent: '#1d4ed8',
  'accent-bg': '#e9effe',
  success: '#0a6e40',
  'success-bg': '#e3f6eb',
  warning: '#8a4b00',
  'warning-bg': '#fdf1dc',
  danger: '#b81d24',
  'danger-bg': '#fdeaea',
  neutral: '#4a5365',
  'neutral-bg': '#eceef2',
};

export type Palette = typeof LIGHT;

const DARK: Palette = {
  page: '#0d1017',
  surface: '#151922',
  raised: '#1c212c',
  subtle: '#1a1f29',
  border: '#272d3a',
  control: '#414a5c',
  text: '#e7eaf0',
  muted: '#9ca6b8',
  accent: '#8ab0ff',
  'accent-bg': '#1a2745',
  success: '#62d596',
  'success-bg': '#12301f',
  warning: '#f3bb5f',
  'warning-bg': '#362810',
  danger: '#ff9191',
  'danger-bg': '#3c1a1c',
  neutral: '#b3bccc',
  'neutral-bg': '#252b37',
};

/** The current colours. Style sheets have them as `var(--accent)` and so on. */
export function usePalette(): Palette {
  return useDark() ? DARK : LIGHT;
}

export const FONT =
  'Inter, system-ui, -apple-system, "Segoe UI", Roboto, "PingFang SC", "Microsoft YaHei", "Noto Sans CJK SC", sans-serif';

export function antdTheme(colors: Palette, dark: boolean): ThemeConfig {
  // Applied last, because Ant Design's algorithms would derive other shades from these.
  const exact = {
    colorPrimary: colors.accent,
    colorPrimaryText: colors.accent,
    colorPrimaryHover: dark ? '#a9c5ff' : '#2a5fe8',
    colorPrimaryBg: colors['accent-bg'],
    colorLink: colors.accent,
    colorLinkHover: dark ? '#a9c5ff' : '#2a5fe8',
    colorError: colors.danger,
    colorErrorText: colors.danger,
    colorErrorHover: dark ? '#ffb0b0' : '#cf2a31',
    colorErrorBg: colors['danger-bg'],
    colorErrorBorder: colors['danger-bg'],
    colorWarning: colors.warning,
    colorWarningText: colors.warning,
    colorWarningBg: colors['warning-bg'],
    colorWarningBorder: colors['warning-bg'],
    colorSuccess: colors.success,
    colorSuccessText: colors.success,
    colorSuccessBg: colors['success-bg'],
    colorSuccessBorder: colors['success-bg'],
    colorInfo: colors.accent,
    colorInfoBg: colors['accent-bg'],
    colorInfoBorder: colors['accent-bg'],
    colorText: colors.text,
    colorTextSecondary: colors.muted,
    colorTextTertiary: colors.muted,
    colorBgLayout: colors.page,
    colorBgContainer: colors.surface,
    colorBgElevated: colors.raised,
    colorBorder: colors.control,
    colorBorderSecondary: colors.border,
  };
  const override: MappingAlgorithm = (seed, derived) => ({ ...(derived ?? antd.defaultAlgorithm(seed)), ...exact });
  const onSolid = dark ? colors.page : '#ffffff';
  return {
    algorithm: [dark ? antd.darkAlgorithm : antd.defaultAlgorithm, override],
    token: {
      colorPrimary: '#1d4ed8',
      colorTextPlaceholder: colors.muted,
      fontFamily: FONT,
      borderRadius: 7,
      controlHeight: 34,
      motion: !matchMedia('(prefers-reduced-motion: reduce)').matches,
    },
    components: {
      Button: {
        primaryColor: onSolid,
        dangerColor: onSolid,
        primaryShadow: 'none',
        defaultShadow: 'none',
        dangerShadow: 'none',
        fontWeight: 500,
      },
      Radio: { buttonSolidCheckedColor: onSolid },
      Segmented: { trackBg: colors['neutral-bg'] },
      Table: {
        cellPaddingBlockMD: 10,
        cellPaddingInlineMD: 12,
        headerBg: colors.subtle,
        headerColor: colors.muted,
        headerSplitColor: 'transparent',
        headerBorderRadius: 0,
        rowSelectedHoverBg: colors['accent-bg'],
      },
    },
  };
}
