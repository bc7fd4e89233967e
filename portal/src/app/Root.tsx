/** Language, theme and query cache around the application. */

import { QueryClientProvider } from '@tanstack/react-query';
import { App, ConfigProvider } from 'antd';
import enUS from 'antd/es/locale/en_US';
import zhCN from 'antd/es/locale/zh_CN';
import 'dayjs/locale/zh-cn';
import { useLayoutEffect, useMemo, type ReactNode } from 'react';
import { BrowserRouter } from 'react-router';
import { queries } from '@/api/client';
import { language, locale } from '@/i18n';
import { Gate } from './Gate';
import { antdTheme, FONT, useDark, usePalette } from './theme';

export function Root(): ReactNode {
  const [current, dark, colors] = [language.use(), useDark(), usePalette()];
  const theme = useMemo(() => antdTheme(colors, dark), [colors, dark]);

  useLayoutEffect(() => {
    const html = document.documentElement;
    html.lang = locale();
    html.style.colorScheme = dark ? 'dark' : 'light';
    html.style.fontFamily = FONT;
    for (const [name, color] of Object.entries(colors)) html.style.setProperty(`--${name}`, color);
  }, [current, dark, colors]);

  return (
    <ConfigProvider theme={theme} locale={current === 'zh' ? zhCN : enUS} button={{ autoInsertSpace: false }}>
      <QueryClientProvider client={queries}>
        <BrowserRouter>
          <App>
            <Gate key={current} />
          </App>
        </BrowserRouter>
      </QueryClientProvider>
    </ConfigProvider>
  );
}
