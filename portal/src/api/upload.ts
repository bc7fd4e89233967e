import { identity, send, type Schema } from './client';
import { ApiError } from './error';

export type Stored = Pick<Schema['ArtifactView'], 'digest' | 'size_bytes'>;

/** Posts a file as the body of a request, and returns the JSON response. Empty parameters are left out. */
export async function upload<T>(
  path: string,
  file: Blob,
  query: Record<string, string | boolean | undefined>,
): Promise<T> {
  const given = Object.entries(query).flatMap(([name, value]) => (value ? [[name, `${value}`]] : []));
  const headers = { 'Content-Type': 'application/octet-stream' };
  const response = await send(`${path}?${new URLSearchParams(given)}`, { method: 'POST', headers, body: file });
  return response.json() as Promise<T>;
}

/** Stores a file for a project. `fetch` would not report the progress. */
export function uploadArtifact(
  file: Blob,
  project: string,
  signal: AbortSignal,
  onProgress: (sent: number) => void,
): Promise<Stored> {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open('POST', '/v1/artifacts?stored_names=true');
    request.responseType = 'json';
    request.setRequestHeader('Content-Type', 'application/octet-stream');
    request.setRequestHeader('X-Project', project);
    request.setRequestHeader('X-CSRF-Token', identity.get()?.csrf_token ?? '');
    request.upload.onprogress = ({ loaded }) => onProgress(loaded);
    request.onloadend = () => {
      const { status, response } = request as { status: number; response: unknown };
      if (status >= 200 && status < 300) resolve(response as Stored);
      else reject(new ApiError(status, response ?? (status === 413 ? { code: 'too_large' } : {})));
    };
    signal.addEventListener('abort', () => request.abort());
    request.send(file);
  });
}
