import { WarningOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import { Component, type ReactNode } from 'react';
import { texts } from '@/i18n';
import { Notice } from '@/ui/states';

const t = texts({
  title: ['This page could not be shown', '无法显示此页面'],
  cause: ['The node may have been upgraded or may be unreachable.', '节点可能已升级，或暂时无法连接。'],
  reload: ['Reload', '重新加载'],
});

/** Keeps the menu usable if a page throws or its code cannot be loaded. */
export class Boundary extends Component<{ children: ReactNode }, { failed: boolean }> {
  override state = { failed: false };

  static getDerivedStateFromError(): { failed: boolean } {
    return { failed: true };
  }

  override render(): ReactNode {
    if (!this.state.failed) return this.props.children;
    const reload = <Button onClick={() => location.reload()}>{t.reload}</Button>;
    return (
      <Notice tone="danger" icon={<WarningOutlined />} title={t.title} action={reload}>
        {t.cause}
      </Notice>
    );
  }
}
