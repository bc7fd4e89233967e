import { Alert, Button, Divider, Form, Input } from 'antd';
import { useState, type ReactNode } from 'react';
import { Link, useLocation } from 'react-router';
import { api, hadSession } from '@/api/client';
import { ApiError, Refusal } from '@/api/error';
import { signIn } from '@/api/session';
import { texts } from '@/i18n';
import { required } from '@/ui/forms';
import { useTitle } from '@/ui/Page';
import { RequestForm } from '@/ui/RequestForm';
import logo from './logo.svg';
import { manualPath } from './manual';
import { Preferences } from './Preferences';

const t = texts({
  title: ['Sign in to Causeway', '登录 Causeway'],
  region: [(name: string) => `Region ${name}`, (name: string) => `区域 ${name}`],
  user: ['User name', '用户名'],
  password: ['Password', '密码'],
  signIn: ['Sign in', '登录'],
  sso: ['Continue with single sign-on', '使用单点登录'],
  or: ['or', '或'],
  wrong: ['The user name or the password is wrong.', '用户名或密码错误。'],
  linkRefused: ['This login link has expired or was already used.', '该登录链接已过期或已被使用。'],
  ended: ['Your session has ended. Sign in again to continue.', '会话已结束，请重新登录以继续。'],
  manual: ['Manual', '手册'],
  link: ['For a one-time login link, run', '如需一次性登录链接，请运行'],
});

interface Credentials {
  user: string;
  password: string;
}

export function Login({ linkRefused }: { linkRefused: boolean }): ReactNode {
  const methods = api.useQuery('get', '/v1/login-methods').data;
  const region = api.useQuery('get', '/version').data?.region;
  const { pathname, search } = useLocation();
  const [form] = Form.useForm<Credentials>();
  const [error, setError] = useState<unknown>();
  const [pending, setPending] = useState(false);
  const hasEnded = hadSession.use();
  useTitle(t.signIn);

  const submit = ({ user, password }: Credentials): void => {
    setPending(true);
    signIn(user.trim(), password)
      .catch((cause: unknown) =>
        setError(cause instanceof ApiError && cause.status === 401 ? new Refusal(t.wrong) : cause),
      )
      .finally(() => setPending(false));
  };
  const withPassword = methods?.password !== false;

  return (
    <main className="centered login">
      <div className="login-preferences">
        <Preferences />
      </div>
      <div className="login-card stack">
        <header>
          <img src={logo} alt="" width={44} height={44} />
          <h1>{t.title}</h1>
          <p className="muted">{region ? t.region(region) : '\u00a0'}</p>
        </header>
        {hasEnded && !error && <Alert type="info" showIcon title={t.ended} />}
        {linkRefused && !hasEnded && !error && <Alert type="warning" showIcon title={t.linkRefused} />}
        {methods?.sso_url && (
          <Button block size="large" href={`${methods.sso_url}?return_to=${encodeURIComponent(pathname + search)}`}>
            {t.sso}
          </Button>
        )}
        {methods?.sso_url && withPassword && <Divider plain>{t.or}</Divider>}
        {withPassword && (
          <RequestForm form={form} error={error} size="large" requiredMark={false} onFinish={submit}>
            <Form.Item name="user" label={t.user} rules={required()}>
              <Input autoFocus autoComplete="username" autoCapitalize="none" spellCheck={false} />
            </Form.Item>
            <Form.Item name="password" label={t.password} rules={required()}>
              <Input type="password" autoComplete="current-password" />
            </Form.Item>
            <Button block type="primary" htmlType="submit" loading={pending}>
              {t.signIn}
            </Button>
          </RequestForm>
        )}
      </div>
      <p className="muted">
        {t.link} <code>causeway portal</code> · <Link to={manualPath()}>{t.manual}</Link>
      </p>
    </main>
  );
}
