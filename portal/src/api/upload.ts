import { send } from './client';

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
