import { DesktopOutlined, MoonOutlined, SunOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { language, labels } from '@/i18n';
import { themeChoice } from './theme';

const themeLabel = labels({
  system: ['Theme: system', '主题：跟随系统'],
  light: ['Theme: light', '主题：浅色'],
  dark: ['Theme: dark', '主题：深色'],
});
const NEXT = { system: 'light', light: 'dark', dark: 'system' } as const;
const ICONS = { system: DesktopOutlined, light: SunOutlined, dark: MoonOutlined };

/** The switches for language and theme. */
export function Preferences(): ReactNode {
  const theme = themeChoice.use();
  const other = language.use() === 'en' ? 'zh' : 'en';
  const Icon = ICONS[theme];
  return (
    <>
      <Button type="text" lang={other} onClick={() => language.set(other)}>
        {other === 'zh' ? '中文' : 'English'}
      </Button>
      <Button
        type="text"
        icon={<Icon aria-hidden />}
        aria-label={themeLabel(theme)}
        title={themeLabel(theme)}
        onClick={() => themeChoice.set(NEXT[theme])}
      />
    </>
  );
}
