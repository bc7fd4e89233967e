/** The page of an invitation link: creates an account with it, or adds the signed-in user to its project. */

import { useMutation, useQuery } from '@tanstack/react-query';
import { Button, Form, Spin } from 'antd';
import { useEffect, useState, type ReactNode } from 'react';
import { Link, useNavigate } from 'react-router';
import { body, http, identity } from '@/api/client';
import { ApiError, Refusal } from '@/api/error';
import { refreshIdentity, signOut } from '@/api/session';
import { NameField, PasswordFields } from '@/features/admin/access/fields';
import { roleName } from '@/features/admin/access/permissions';
import { texts } from '@/i18n';
import { withStorage } from '@/store';
import { useTitle } from '@/ui/Page';
import { RequestForm } from '@/ui/RequestForm';
import { ErrorAlert } from '@/ui/states';
import { Login } from './Login';
import logo from './logo.svg';
import { Preferences } from './Preferences';

const t = texts({
  invitation: ['Invitation', '邀请'],
  title: [(project: string) => `Join the project ${project}`, (project: string) => `加入项目 ${project}`],
  about: [
    (sender: string, role: string) => `${sender} invites you, with the role ${role}.`,
    (sender: string, role: string) => `${sender} 邀请你加入，角色为“${role}”。`,
  ],
  user: ['User name', '用户名'],
  create: ['Create account and join', '创建账号并加入'],
  haveAccount: ['Sign in to an existing account', '登录已有账号'],
  signIn: ['Sign in to join', '登录后加入'],
  joinAs: [(user: string) => `Join as ${user}`, (user: string) => `以 ${user} 的身份加入`],
  other: ['Use another account', '使用其他账号'],
  taken: ['This user name is taken.', '该用户名已被使用。'],
  gone: [
    'This invitation was used or revoked, or has expired. Ask its sender for a new link.',
    '该邀请已被使用、撤销或已过期，请向邀请人索取新链接。',
  ],
  home: ['Go to the start page', '返回首页'],
});

const KEY = 'causeway.invitation';

/** Removes the code from the address and the history. The tab keeps it through a reload or single sign-on. */
function takeCode(): string {
  const code = new URLSearchParams(location.hash.slice(1)).get('invitation');
  if (code) history.replaceState(null, '', '/join');
  return code ?? withStorage('sessionStorage', (storage) => storage.getItem(KEY)) ?? '';
}

const code = takeCode();

interface Account {
  name: string;
  password: string;
}

export default function Join(): ReactNode {
  const me = identity.use();
  const navigate = useNavigate();
  const [form] = Form.useForm<Account>();
  const [signsIn, setSignsIn] = useState(false);
  const join = useMutation({
    mutationFn: async (account?: Account) => {
      const user = account && { code, user: account.name, password: account.password, cookie: true };
      if (user) await http.POST('/v1/project-invitations:register', { body: user });
      else await http.POST('/v1/project-invitations:accept', { body: { code } });
      withStorage('sessionStorage', (storage) => storage.removeItem(KEY));
      await refreshIdentity();
      await navigate('/', { replace: true });
    },
    gcTime: 0,
  });
  const { data, error } = useQuery({
    queryKey: ['invitation'],
    queryFn: () => body(http.POST('/v1/project-invitations:inspect', { body: { code } })),
    staleTime: 'static',
    enabled: !join.isPending && !join.isSuccess,
  });
  // Signing out clears the storage.
  useEffect(() => void (me || withStorage('sessionStorage', (storage) => storage.setItem(KEY, code))), [me]);
  const title = data ? t.title(data.project) : t.invitation;
  useTitle(title);

  if (signsIn && !me) return <Login linkRefused={false} />;
  const status = [error, join.error].find((cause) => cause instanceof ApiError)?.status;
  const reason = status === 404 ? t.gone : status === 409 && !me && t.taken;
  const refusal = reason ? new Refusal(reason) : (error ?? join.error);
  const registers = data?.creates_account && !me;
  return (
    <main className="centered login">
      <div className="login-preferences">
        <Preferences />
      </div>
      <div className="login-card stack">
        <header>
          <img src={logo} alt="" width={44} height={44} />
          <h1>{title}</h1>
          {data && <p className="muted">{t.about(data.invited_by, roleName(data.role))}</p>}
        </header>
        {!registers && <ErrorAlert error={refusal} />}
        {error ? <Link to="/">{t.home}</Link> : !data && <Spin />}
        {data && me && (
          <>
            {me.user !== 'operator' && (
              <Button size="large" type="primary" loading={join.isPending} onClick={() => join.mutate(undefined)}>
                {t.joinAs(me.user)}
              </Button>
            )}
            <Button onClick={() => void signOut()}>{t.other}</Button>
          </>
        )}
        {registers && (
          <RequestForm form={form} error={refusal} size="large" requiredMark={false} onFinish={join.mutate}>
            <NameField label={t.user} />
            <PasswordFields />
            <Button block type="primary" htmlType="submit" loading={join.isPending}>
              {t.create}
            </Button>
          </RequestForm>
        )}
        {data && !me && (
          <Button type={data.creates_account ? 'link' : 'primary'} onClick={() => setSignsIn(true)}>
            {data.creates_account ? t.haveAccount : t.signIn}
          </Button>
        )}
      </div>
    </main>
  );
}
