/** Recognises files with keys and logins, by the list and the rules of `adapters/files/src/credentials.rs`. */

import ignore from 'ignore';
import list from '../../../../../adapters/files/src/credentials.txt?raw';

/** A longer file is no key, even with a chain of certificates. */
const KEY_BYTES_MAX = 64 << 10;
export const HEAD_BYTES = 1024;

/** The list is about files, so a folder named `.env` is not on it. */
const names = ignore({ ignoreCase: false, allowRelativePaths: true }).add(list).add('!*/');

/** Whether the list has the file as a template, a public key or a certificate. */
export function isPublic(file: File): boolean {
  return names.test(file.name).unignored;
}

function decoded(bytes: Uint8Array): string {
  const encoding = bytes[0] === 0xff ? 'utf-16le' : bytes[0] === 0xfe ? 'utf-16be' : 'utf-8';
  return new TextDecoder(encoding).decode(bytes);
}

/** Code or prose that quotes a key is no key. */
async function isPrivateKey(file: File, head: string): Promise<boolean> {
  const first = /^[ \t]*([^#\s].*)/m.exec(head)?.[1] ?? '';
  if (/^(PuTTY-User-Key-File-|AGE-SECRET-KEY-1)/.test(first)) return true;
  // The key of a service account.
  if (first.startsWith('{')) return /"private_key":\s*"-----BEGIN /.test(head);
  if (!first.startsWith('----') && !/\.(pem|key)$/.test(file.name)) return false;

  // The key may follow its certificates.
  return /^[ \t]*----.*BEGIN .*PRIVATE KEY/m.test(decoded(new Uint8Array(await file.arrayBuffer())));
}

/** `file` is from a chosen folder, and `head` has its first `HEAD_BYTES`. */
export async function isCredential(file: File, head: Uint8Array): Promise<boolean> {
  if (names.ignores(file.webkitRelativePath)) return true;
  return file.size <= KEY_BYTES_MAX && isPrivateKey(file, decoded(head));
}
