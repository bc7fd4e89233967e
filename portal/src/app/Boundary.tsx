import { WarningOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import { Component, useEffect, useRef, type ReactNode } from 'react';
import { connected } from '@/api/connection';
import { texts } from '@/i18n';
import { Notice } from '@/ui/states';

const t = texts({
  title: ['This page could not be shown', '无法显示此页面'],
  cause: ['The node may have been upgraded or may be unreachable.', '节点可能已升级，或暂时无法连接。'],
  reload: ['Reload', '重新加载'],
});

/** A browser remembers a failed import until the page is loaded again, so this reloads when the node is back. */
function Failure(): ReactNode {
  const online = connected.use();
  const wasOffline = useRef(false);
  useEffect(() => {
    if (online && wasOffline.current) location.reload();
    wasOffline.current = !online;
  }, [online]);
  const reload = <Button onClick={() => location.reload()}>{t.reload}</Button>;
  return (
    <Notice tone="danger" icon={<WarningOutlined />} title={t.title} action={reload}>
      {t.cause}
    </Notice>
  );
}

/** Keeps the menu usable if a page throws or its code cannot be loaded. */
export class Boundary extends Component<{ children: ReactNode }, { failed: boolean }> {
  override state = { failed: false };

  static getDerivedStateFromError(): { failed: boolean } {
    return { failed: true };
  }

  override render(): ReactNode {
    return this.state.failed ? <Failure /> : this.props.children;
  }
}
