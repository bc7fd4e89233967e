import { SettingOutlined } from '@ant-design/icons';
import { lazy } from 'react';
import type { Access, Permission } from '@/api/session';
import type { Section } from '@/app/section';

function holds(...anyOf: Permission[]): (access: Access) => boolean {
  return (access) => anyOf.some((permission) => access.canAnywhere(permission));
}

const projects = holds('view', 'cost', 'directory', 'users', 'quotas', 'secrets');
const ownsOrIsStaff = (access: Access): boolean => access.isStaff || access.canAnywhere('grant');

export const admin: Section = {
  label: ['Administration', '管理'],
  icon: SettingOutlined,
  isForStaff: true,
  pages: [
    {
      path: '/admin/members',
      label: ['Members', '联邦成员'],
      allowed: holds('catalog'),
      component: lazy(() => import('./members/Members')),
    },
    { path: '/admin/members/:id', allowed: holds('catalog'), component: lazy(() => import('./members/Member')) },
    {
      path: '/admin/scheduling',
      label: ['Scheduling policy', '调度策略'],
      allowed: holds('inspect'),
      component: lazy(() => import('./scheduling/Scheduling')),
    },
    {
      path: '/admin/maintenance',
      label: ['Maintenance', '维护'],
      allowed: holds('pools', 'inspect'),
      component: lazy(() => import('./Maintenance')),
    },
    {
      path: '/admin/guests',
      label: ['Guests', '外部用户'],
      allowed: holds('inspect'),
      component: lazy(() => import('./guests/GuestUsers')),
    },
    {
      path: '/admin/hosts',
      label: ['Workers and hosts', '工作机与主机'],
      allowed: holds('inspect'),
      component: lazy(() => import('./hosts/Hosts')),
    },
    {
      path: '/admin/adapters',
      label: ['Adapters', '适配器'],
      allowed: holds('inspect'),
      component: lazy(() => import('./adapters/Adapters')),
    },
    { path: '/admin/adapters/:name', allowed: holds('inspect'), component: lazy(() => import('./adapters/Adapter')) },
    {
      path: '/admin/users',
      label: ['Users and tokens', '用户与令牌'],
      allowed: holds('directory'),
      component: lazy(() => import('./access/Users')),
    },
    { path: '/admin/users/:name', allowed: holds('directory'), component: lazy(() => import('./access/User')) },
    {
      path: '/admin/projects',
      label: ['Projects and quotas', '项目与配额'],
      allowed: projects,
      isListed: ownsOrIsStaff,
      component: lazy(() => import('./access/Projects')),
    },
    { path: '/admin/projects/:name', allowed: projects, component: lazy(() => import('./access/Project')) },
    {
      path: '/admin/roles',
      label: ['Roles and grants', '角色与授权'],
      allowed: holds('directory', 'users', 'grant'),
      isListed: ownsOrIsStaff,
      component: lazy(() => import('./access/Roles')),
    },
    {
      path: '/admin/alerts',
      label: ['Alerts', '告警'],
      allowed: holds('alerts'),
      component: lazy(() => import('./Alerts')),
    },
    {
      path: '/admin/audit',
      label: ['Audit log', '审计日志'],
      allowed: holds('audit'),
      component: lazy(() => import('./audit/Audit')),
    },
    { path: '/admin/audit/:seq', allowed: holds('audit'), component: lazy(() => import('./audit/AuditRecord')) },
    { path: '/account', allowed: () => true, component: lazy(() => import('./access/Account')) },
  ],
};
