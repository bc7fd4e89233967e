/** Sends one prompt to a service's model, and shows the response as it is streamed. */

import { Alert, Button, Input } from 'antd';
import { useEffect, useRef, useState, type ReactNode } from 'react';
import { identity } from '@/api/client';
import { texts } from '@/i18n';
import { NodeNote } from '@/ui/NodeDetail';
import { Panel } from '@/ui/Page';

const TOKENS_MAX = 1024;

const t = texts({
  title: ['Try the model', '试用模型'],
  about: ['A request starts a replica if there is none.', '若当前没有副本，请求会启动一个副本。'],
  prompt: ['Prompt', '提示词'],
  send: ['Send', '发送'],
  stop: ['Stop', '停止'],
  response: ['Response', '回复'],
});

interface Chunk {
  choices?: { delta?: { content?: string | null; reasoning_content?: string | null } }[];
  error?: { message?: string };
}

/** The text in a stream of server-sent events. It is not `send`, because errors have OpenAI's shape. */
async function* complete(project: string, model: string, content: string, signal: AbortSignal): AsyncGenerator<string> {
  const response = await fetch('/openai/v1/chat/completions', {
    method: 'POST',
    signal,
    headers: {
      'Content-Type': 'application/json',
      'X-Project': project,
      'X-CSRF-Token': identity.get()?.csrf_token ?? '',
    },
    body: JSON.stringify({ model, messages: [{ role: 'user', content }], stream: true, max_tokens: TOKENS_MAX }),
  });
  if (!response.ok || !response.body) {
    const refusal = (await response.json().catch(() => null)) as Chunk | null;
    throw new Error(refusal?.error?.message ?? `HTTP ${response.status}`);
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    const lines = (rest + piece.value).split('\n');
    rest = lines.pop() ?? '';
    for (const line of lines.filter((one) => /^data: ?\{/.test(one))) {
      const { choices, error } = JSON.parse(line.slice('data:'.length)) as Chunk;
      if (error) throw new Error(error.message);
      const delta = choices?.[0]?.delta;
      yield (delta?.reasoning_content ?? '') + (delta?.content ?? '');
    }
  }
}

export function TryModel({ project, service }: { project: string; service: string }): ReactNode {
  const [prompt, setPrompt] = useState('');
  const [text, setText] = useState('');
  const [error, setError] = useState<string>();
  const [busy, setBusy] = useState(false);
  const request = useRef<AbortController>(null);
  useEffect(() => () => request.current?.abort(), []);

  async function ask(): Promise<void> {
    const { signal } = (request.current = new AbortController());
    setText('');
    setError(undefined);
    setBusy(true);
    try {
      for await (const piece of complete(project, service, prompt, signal)) setText((before) => before + piece);
    } catch (cause) {
      if (!signal.aborted) setError(cause instanceof Error ? cause.message : String(cause));
    }
    setBusy(false);
  }

  return (
    <Panel title={t.title} description={t.about}>
      <div className="stack">
        <Input.TextArea
          aria-label={t.prompt}
          rows={3}
          value={prompt}
          onChange={(event) => setPrompt(event.target.value)}
        />
        <div className="row">
          <Button type="primary" loading={busy} disabled={!prompt.trim()} onClick={() => void ask()}>
            {t.send}
          </Button>
          {busy && <Button onClick={() => request.current?.abort()}>{t.stop}</Button>}
        </div>
        {error !== undefined && <Alert showIcon type="error" title={<NodeNote text={error} fallback="请求失败。" />} />}
        {text && (
          <div
            role="log"
            aria-label={t.response}
            aria-busy={busy}
            style={{ whiteSpace: 'pre-wrap', overflowWrap: 'anywhere' }}
          >
            {text}
          </div>
        )}
      </div>
    </Panel>
  );
}
