/** The frame around every page: menu, top bar, connection status and routes. */

import { LogoutOutlined, MenuOutlined, QuestionCircleOutlined, UserOutlined } from '@ant-design/icons';
import { Alert, Button, Drawer } from 'antd';
import { Suspense, useEffect, useState, type ReactNode } from 'react';
import { Link, Navigate, Route, Routes, useLocation } from 'react-router';
import { connected, useConnection } from '@/api/connection';
import { signOut, useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { useAction } from '@/ui/actions';
import { Loading, NoPermission, NotFound } from '@/ui/states';
import { Status } from '@/ui/Status';
import { Boundary } from './Boundary';
import { helpFor } from './manual';
import { listed, Navigation } from './Navigation';
import { NodeStatus } from './NodeStatus';
import { Preferences } from './Preferences';
import { SECTIONS } from './sections';

const t = texts({
  skip: ['Skip to content', '跳到正文'],
  menu: ['Menu', '菜单'],
  live: ['Connected', '已连接'],
  offline: ['Offline', '已断开'],
  lost: [
    'The connection to the node was lost. What you see may be out of date. Reconnecting…',
    '与节点的连接已断开，当前内容可能已过时。正在重新连接…',
  ],
  account: [(user: string) => `Account of ${user}`, (user: string) => `${user} 的账号`],
  manual: ['Manual', '手册'],
  signOut: ['Sign out', '退出登录'],
});

function Pages(): ReactNode {
  const access = useAccess();
  const { pathname } = useLocation();
  const menu = SECTIONS.flatMap((section) => listed(section, access)).map((page) => page.path);
  const pages = SECTIONS.flatMap((section) => section.pages);
  const allowed = pages.filter((page) => page.label && page.allowed(access)).map((page) => page.path);
  // Without an overview, a supplier starts with its work orders, and a submitter with the runs.
  const home = menu.find((path) => path === '/supply/orders') ?? menu[0];
  // An address such as `/admin` leads to the first page below it.
  const below = [...menu, ...allowed].find((path) => path.startsWith(pathname.replace(/\/?$/, '/')));
  const refused = (path: string): ReactNode =>
    path === '/' && home ? <Navigate to={home} replace /> : <NoPermission />;
  return (
    <Routes>
      {pages.map((page) => (
        <Route
          key={page.path}
          path={page.path}
          element={page.allowed(access) ? <page.component /> : refused(page.path)}
        />
      ))}
      <Route path="*" element={below ? <Navigate to={below} replace /> : <NotFound />} />
    </Routes>
  );
}

export function Shell(): ReactNode {
  const { user, region, can } = useAccess();
  const online = connected.use();
  const { pathname } = useLocation();
  const [menuOpen, setMenuOpen] = useState(false);
  const leave = useAction(signOut, null);
  useConnection(can('catalog'));
  useEffect(() => void scrollTo(0, 0), [pathname]);

  return (
    <div className="shell">
      <a className="skip" href="#content">
        {t.skip}
      </a>
      <aside className="sidebar">
        <Navigation />
      </aside>
      <Drawer title={t.menu} placement="left" size={272} open={menuOpen} onClose={() => setMenuOpen(false)}>
        <Navigation onNavigate={() => setMenuOpen(false)} />
      </Drawer>
      <div className="workspace">
        <header className="topbar">
          <Button
            className="menu-button"
            type="text"
            icon={<MenuOutlined aria-hidden />}
            aria-label={t.menu}
            onClick={() => setMenuOpen(true)}
          />
          <strong className="truncate">{region}</strong>
          <span className="wide-only">
            <Status tone={online ? 'success' : 'danger'}>{online ? t.live : t.offline}</Status>
          </span>
          <span className="spacer" />
          <Button
            type="text"
            icon={<QuestionCircleOutlined aria-hidden />}
            aria-label={t.manual}
            title={t.manual}
            href={helpFor(pathname)}
            target="_blank"
          />
          <Preferences />
          <Link to="/account" className="account" aria-label={t.account(user)}>
            <UserOutlined aria-hidden />
            <span className="wide-only">{user}</span>
          </Link>
          <Button
            type="text"
            icon={<LogoutOutlined aria-hidden />}
            aria-label={t.signOut}
            title={t.signOut}
            onClick={() => leave.run()}
          />
        </header>
        {!online && <Alert className="offline" banner type="warning" title={t.lost} />}
        <NodeStatus />
        <main id="content" tabIndex={-1}>
          {/* The key replaces the old page at once, so that it cannot be clicked while the next one loads. */}
          <Boundary key={pathname}>
            <Suspense fallback={<Loading />}>
              <Pages />
            </Suspense>
          </Boundary>
        </main>
      </div>
    </div>
  );
}
