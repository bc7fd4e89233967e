/**
 * The document being written. Its text is the only state: the form edits it in place, so comments and the fields that
 * the form lacks survive.
 */

import { isAlias, isCollection, isMap, isNode, isScalar, isSeq, LineCounter, parseDocument, type Document } from 'yaml';
import { YAML_STYLE } from '../document';

export type Path = (string | number)[];

/** The node's limit. */
export const DOCUMENT_BYTES_MAX = 128 << 10;

/** `resources.chips.model` or `inputs[0].path`. */
export function pathOf(field: string): Path {
  return [...field.matchAll(/\[(\d+)\]|[^.[\]]+/g)].map(([key, index]) => (index ? Number(index) : key));
}

/** The lists that the form edits, each with the key that an entry stands for if it is only a text. */
const LISTS: [field: string, key?: string][] = [
  ['inputs', 'from'],
  ['outputs', 'path'],
  ['volumes'],
  ['secrets'],
  ['environment.packages'],
  ['notify.to'],
  ['placement.regions'],
  ['placement.exclude_regions'],
  ['placement.residency'],
];

/** Replaces an alias with a copy of what it names, so that it can be edited alone. */
function detach(document: Document, path: Path): void {
  const node = document.getIn(path, true);
  const copy = isAlias(node) && node.resolve(document)?.clone();
  if (copy) document.setIn(path, Object.assign(copy, { anchor: undefined }));
}

/** Rewrites short forms such as `outputs: model.bin` as the long ones, which the form can edit. */
function expand(document: Document): void {
  const wrap = (path: Path, around: (node: unknown) => unknown): void => {
    const node = document.getIn(path, true);
    if (!isNode(node) || (isScalar(node) && node.value === null)) return;
    document.setIn(path, Object.assign(document.createNode(around(node)), { range: node.range }));
  };
  if (isScalar(document.get('environment', true))) wrap(['environment'], (file) => ({ file }));
  if (isScalar(document.get('checkpoint', true))) wrap(['checkpoint'], (path) => ({ path }));
  detach(document, ['notify']);
  if (!isMap(document.get('notify', true))) wrap(['notify'], (to) => ({ to }));
  for (const [field, key] of LISTS) {
    const path = pathOf(field);
    detach(document, path);
    if (!isSeq(document.getIn(path, true))) wrap(path, (node) => [node]);
    const list = document.getIn(path, true);
    if (!key || !isSeq(list)) continue;
    for (const index of list.items.keys()) {
      detach(document, [...path, index]);
      if (isScalar(list.items[index])) wrap([...path, index], (node) => ({ [key]: node }));
    }
  }
  expandVolumes(document);
}

/** A lasting volume can be written as `NAME:PATH`. */
function expandVolumes(document: Document): void {
  const volumes = document.get('volumes', true);
  if (!isSeq(volumes)) return;
  for (const [index, item] of volumes.items.entries()) {
    const [, name, path] = (isScalar(item) && /^([^:]+):(.+)$/.exec(`${item.value}`)) || [];
    if (name) volumes.set(index, document.createNode({ name, path }));
  }
}

function parse(text: string, lineCounter?: LineCounter): Document {
  // Quotes words such as `no`, which some parsers read as booleans.
  const document = parseDocument(text, { lineCounter, compat: 'yaml-1.1' });
  if (document.errors.length === 0 && isMap(document.contents)) expand(document);
  return document;
}

export class Draft {
  readonly text: string;
  /** Whether the text is a YAML mapping, so that the form can edit it. */
  readonly editable: boolean;
  readonly #lines = new LineCounter();
  readonly #document: Document;

  constructor(text: string) {
    this.text = text;
    // The node refuses a longer text, and parsing it could freeze the page.
    const fits = text.length <= DOCUMENT_BYTES_MAX;
    this.#document = parse(fits ? text : '', this.#lines);
    const { errors, contents } = this.#document;
    this.editable = fits && errors.length === 0 && (contents === null || isMap(contents));
  }

  /** The document as JSON. Variables and versions such as `3.10` stay as they are written. */
  toJson(): object {
    const document = this.#document.clone();
    const texts = [...this.keys(['env']).map((name) => ['env', name]), ['environment', 'python']];
    for (const path of texts) if (this.string(path)) document.setIn(path, this.string(path));
    return (document.toJS() as object | null) ?? {};
  }

  /** A scalar as it is written, or `''`. */
  string(path: Path): string {
    const node = this.#document.getIn(path, true);
    return isScalar(node) && node.value !== null ? (node.source ?? `${node.value}`) : '';
  }

  /** Whether a field is absent, or a mapping of scalars. */
  isFlat(path: Path): boolean {
    const node = this.#document.getIn(path);
    return node == null || (isMap(node) && node.items.every(({ value }) => value === null || isScalar(value)));
  }

  /** The keys of a mapping, or the indexes of a list. */
  keys(path: Path): Path {
    const node = this.#document.getIn(path, true);
    if (isMap(node)) return node.items.map(({ key }) => (isScalar(key) ? `${key.value}` : ''));
    return isCollection(node) ? [...node.items.keys()] : [];
  }

  strings(path: Path): string[] {
    return this.keys(path).map((key) => this.string([...path, key]));
  }

  /** The line of a field, or else of the nearest field around it that is written. */
  lineOf(path: Path): number | undefined {
    if (path.length === 0) return undefined;
    const parent = this.#document.getIn(path.slice(0, -1), true);
    const pair = isMap(parent) && parent.items.find(({ key }) => isScalar(key) && key.value === path.at(-1));
    const node = pair ? pair.key : this.#document.getIn(path, true);
    return isNode(node) && node.range ? this.#lines.linePos(node.range[0]).line : this.lineOf(path.slice(0, -1));
  }

  /** The fields that start on a line, written as the node writes them. */
  fieldsOn(line: number, parent: Path = [], prefix = ''): string[] {
    return this.keys(parent).flatMap((key) => {
      const path = [...parent, key];
      const field = typeof key === 'number' ? `${prefix}[${key}]` : `${prefix}${prefix && '.'}${key}`;
      return [...(this.lineOf(path) === line ? [field] : []), ...this.fieldsOn(line, path, field)];
    });
  }

  /** Removes the entries of a list that match. `value` reads a field of the entry. */
  without(list: string, matches: (value: (key: string) => string) => boolean): Draft {
    return this.keys([list])
      .filter((index) => matches((key) => this.string([list, index, key])))
      .reduceRight<Draft>((draft, index) => draft.with([list, index], undefined), this);
  }

  /** Sets a field. `undefined` removes it, and the collections that this leaves empty. */
  with(path: Path, value: unknown): Draft {
    const document = parse(this.text);
    if (value === undefined) {
      for (let at = path; at.length > 0 && document.hasIn(at); at = at.slice(0, -1)) {
        const node = document.getIn(at, true);
        if (at !== path && isCollection(node) && node.items.length > 0) break;
        document.deleteIn(at);
      }
    } else {
      for (let length = 1; length < path.length; length += 1) {
        const parent = path.slice(0, length);
        detach(document, parent);
        if (document.hasIn(parent) && !isCollection(document.getIn(parent, true))) document.deleteIn(parent);
      }
      const [before, node] = [document.getIn(path, true), document.createNode(value)];
      if (isNode(before)) Object.assign(node, { comment: before.comment, commentBefore: before.commentBefore });
      document.setIn(path, node);
    }
    return new Draft(document.toString(YAML_STYLE));
  }
}

/** Decodes a file as UTF-8, or as UTF-16 if it has that byte order mark. Throws if it is not text. */
export async function readText(file: File): Promise<string> {
  const bytes = new Uint8Array(await file.arrayBuffer());
  const mark = bytes.slice(0, 2).join();
  const encoding = mark === '255,254' ? 'utf-16le' : mark === '254,255' ? 'utf-16be' : 'utf-8';
  return new TextDecoder(encoding, { fatal: true }).decode(bytes).replace(/\r\n?/g, '\n');
}
