/** Turns text into the terms that the search compares: words without their endings, and their synonyms. */

/** Words that a question has, but that do not select a section. */
const STOP_WORDS = new Set(
  `a an and are at be by can did do does for from how i in into is it many me much my of on or our own per should that the
  this to up use we what when where which why with`.split(/\s+/),
);

/** Each line lists what the field calls one thing. */
const SYNONYMS = [
  'task, job',
  'server, node, machine, host, instance, vm',
  'gpu, accelerator, chip',
  'project, team, tenant',
  'several, multi, multiple, distributed',
  'sweep, hyperparameter, grid search',
  'image, container, docker',
  'model, llm',
  'service, serve, deploy, inference',
  'volume, persistent',
  'spot, preemptible, interruptible',
  'log, stdout, stderr',
  'oom, out of memory',
  'wait, pending, stuck',
  'cancel, kill, abort',
  'remove, delete',
  'add, create, invite',
  'spend, spent, cost',
  'tariff, price, pricing',
  'quota, limit',
  'login, sign in',
  'tls, https, ssl',
  'standby, failover, high availability',
  'elastic, autoscaling',
  'downgrade, rollback, roll back',
].map((line) => line.split(', ').map(termsOf));

export function words(text: string): string[] {
  return text.match(/\p{sc=Han}+|[\p{sc=Latin}\p{N}]+/gu) ?? [];
}

/** Splits text into tokens. Chinese has no spaces, so each pair of adjacent characters is a token. */
export function tokenize(text: string): string[] {
  return words(text).flatMap((word) => {
    if (word.length < 3 || !/^\p{sc=Han}/u.test(word)) return word;
    return Array.from({ length: word.length - 1 }, (_, start) => word.slice(start, start + 2));
  });
}

/** Removes English inflections, so that "resume", "resumes" and "resuming" all become "resum". */
export function stem(word: string): string {
  return word
    .toLowerCase()
    .replace(/(?<=..)ie[sd]$/, 'y')
    .replace(/(?<=..[^s])s$/, '')
    .replace(/(?<=[aeiouy].*)(?<=...)(ing|(?<!e)ed)$/, '')
    .replace(/(?<=...)e$/, '')
    .replace(/(?<=..)([bdglmnprt])\1$/, '$1');
}

/** The term under which a token is indexed. A stop word has none. */
export function termOf(token: string): string | undefined {
  return STOP_WORDS.has(token.toLowerCase()) ? undefined : stem(token);
}

function termsOf(text: string): string[] {
  return tokenize(text).flatMap((token) => termOf(token) ?? []);
}

/** One thing that a query asks for. Each wording is a list of terms. */
export interface Concept {
  typed: string[];
  synonyms: string[][];
}

/** Splits a query into concepts: its single terms, or a phrase if the table of synonyms has it. */
export function concepts(query: string): Concept[] {
  const terms = termsOf(query);
  const found: Concept[] = [];
  for (let start = 0; start < terms.length;) {
    const isNext = (wording: string[]): boolean => wording.every((term, offset) => terms[start + offset] === term);
    const line = SYNONYMS.find((wordings) => wordings.some(isNext)) ?? [];
    const typed = line.find(isNext) ?? terms.slice(start, start + 1);

    found.push({ typed, synonyms: line.filter((wording) => wording !== typed) });
    start += typed.length;
  }
  return found;
}
