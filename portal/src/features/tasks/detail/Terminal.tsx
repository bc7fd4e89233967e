/** A shell inside a running task. It speaks the frames of docs/internals/stream-protocol.md. */

import { FitAddon } from '@xterm/addon-fit';
import { Terminal as Xterm } from '@xterm/xterm';
import '@xterm/xterm/css/xterm.css';
import { Alert, Button } from 'antd';
import { useEffect, useRef, useState, type ReactNode } from 'react';
import { identity, send } from '@/api/client';
import { texts } from '@/i18n';
import { NodeDetail } from '@/ui/NodeDetail';

const t = texts({
  label: ['Terminal', '终端'],
  exited: [
    (code: number) => `The shell has exited with code ${code}.`,
    (code: number) => `Shell 已退出，退出码 ${code}。`,
  ],
  closed: ['The terminal is disconnected.', '终端连接已断开。'],
  again: ['Open a new shell', '打开新的 Shell'],
});

const [STDIN, STDOUT, STDERR, EXIT, RESIZE, START] = [0, 1, 2, 3, 4, 6];
const HEADER_BYTES = 5;
/** A browser cannot slow a WebSocket down, so the shell is interrupted if this much output waits to be drawn. */
const BACKLOG_BYTES_MAX = 8 << 20;
const INTERRUPT = '\x03';

interface End {
  code?: number;
  detail?: string;
}

function frame(kind: number, payload: Uint8Array): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(HEADER_BYTES + payload.length);
  bytes[0] = kind;
  new DataView(bytes.buffer).setUint32(1, payload.length);
  bytes.set(payload, HEADER_BYTES);
  return bytes;
}

/** Returns a function that takes the stream's bytes, and calls `handle` for each whole frame. */
function decoder(handle: (kind: number, payload: Uint8Array) => void): (piece: ArrayBuffer) => void {
  let rest = new Uint8Array(0);
  return (piece) => {
    let bytes = new Uint8Array(rest.length + piece.byteLength);
    bytes.set(rest);
    bytes.set(new Uint8Array(piece), rest.length);
    while (bytes.length >= HEADER_BYTES) {
      const end = HEADER_BYTES + new DataView(bytes.buffer, bytes.byteOffset).getUint32(1);
      if (bytes.length < end) break;
      handle(bytes[0] ?? -1, bytes.subarray(HEADER_BYTES, end));
      bytes = bytes.subarray(end);
    }
    rest = bytes;
  };
}

/** Starts a shell in `element`, and returns the function that closes it. */
function connect(element: HTMLElement, id: string, rank: number, ended: (end: End) => void): () => void {
  const [screen, fit, encoder] = [new Xterm({ fontSize: 13, scrollback: 5000 }), new FitAddon(), new TextEncoder()];
  screen.loadAddon(fit);
  screen.open(element);
  fit.fit();
  const query = new URLSearchParams({ rank: String(rank), csrf_token: identity.get()?.csrf_token ?? '' });
  const socket = new WebSocket(`${location.origin.replace('http', 'ws')}/v1/tasks/${id}/stream?${query}`);
  socket.binaryType = 'arraybuffer';
  const write = (kind: number, payload: Uint8Array): void => {
    if (socket.readyState === WebSocket.OPEN) socket.send(frame(kind, payload));
  };
  let [hasOpened, backlog, code] = [false, 0, undefined as number | undefined];
  const receive = decoder((kind, payload) => {
    if (kind === EXIT) code = payload[0];
    if (kind !== STDOUT && kind !== STDERR) return;
    if (backlog > BACKLOG_BYTES_MAX) return write(STDIN, encoder.encode(INTERRUPT));
    backlog += payload.length;
    screen.write(payload, () => (backlog -= payload.length));
  });
  socket.onopen = () => {
    hasOpened = true;
    const start = { terminal: 'xterm-256color', columns: screen.cols, rows: screen.rows };
    write(START, encoder.encode(JSON.stringify(start)));
    screen.focus();
  };
  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => (data.byteLength > 0 ? receive(data) : socket.close());
  socket.onclose = ({ reason }) => {
    if (hasOpened) return ended({ code, detail: reason });
    // A browser hides why a WebSocket was refused. This route refuses for the same reasons.
    send(`/v1/tasks/${id}/folder?rank=${rank}`).then(
      () => ended({}),
      (error: unknown) => ended({ detail: error instanceof Error ? error.message : undefined }),
    );
  };
  screen.onData((text) => write(STDIN, encoder.encode(text)));
  screen.onResize(({ cols, rows }) => write(RESIZE, Uint8Array.of(cols >> 8, cols, rows >> 8, rows)));
  const sizes = new ResizeObserver(() => fit.fit());
  sizes.observe(element);
  return () => {
    socket.onclose = socket.onmessage = null;
    socket.close();
    sizes.disconnect();
    screen.dispose();
  };
}

export default function Terminal({ id, rank }: { id: string; rank: number }): ReactNode {
  const element = useRef<HTMLDivElement>(null);
  const [end, setEnd] = useState<End>();
  const [shells, setShells] = useState(1);
  useEffect(() => (element.current ? connect(element.current, id, rank, setEnd) : undefined), [id, rank, shells]);
  const again = (): void => {
    setEnd(undefined);
    setShells(shells + 1);
  };
  return (
    <>
      {end && (
        <Alert
          showIcon
          type="info"
          title={end.code === undefined ? t.closed : t.exited(end.code)}
          description={end.detail && <NodeDetail>{end.detail}</NodeDetail>}
          action={<Button onClick={again}>{t.again}</Button>}
        />
      )}
      <div className="run-terminal" role="group" aria-label={t.label}>
        <div ref={element} />
      </div>
    </>
  );
}
