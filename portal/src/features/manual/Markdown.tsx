/** Renders Markdown as React elements. HTML other than comments stays text, and links lead only to the manual or the web. */

import { lexer, type MarkedToken, type Token } from 'marked';
import { createElement, Fragment, useMemo, type ReactNode } from 'react';
import { Link } from 'react-router';
import { CodeBlock } from '@/ui/Copy';
import { anchor } from './pages';

function link(href: string, base: string, children: ReactNode): ReactNode {
  if (/^https?:\/\//.test(href)) return <a href={href}>{children}</a>;
  const { pathname, hash } = new URL(href, `${location.origin}${base}`);
  // The node serves no source code, so a link to some is shown as text.
  const isServed = /^\/manual\/(.+\.md|configs\/node\.toml)$/.test(pathname);
  return isServed ? <Link to={pathname.replace(/\.md$/, '') + hash}>{children}</Link> : children;
}

function all(tokens: Token[], base: string): ReactNode {
  return tokens.map((token, index) => <Fragment key={index}>{one(token as MarkedToken, base)}</Fragment>);
}

function one(token: MarkedToken, base: string): ReactNode {
  switch (token.type) {
    case 'heading':
      return createElement(`h${token.depth}`, { id: anchor(token.text) }, all(token.tokens, base));
    case 'paragraph':
      return <p>{all(token.tokens, base)}</p>;
    case 'blockquote':
    case 'strong':
    case 'em':
      return createElement(token.type, null, all(token.tokens, base));
    case 'list':
      return token.ordered ? (
        <ol start={token.start || 1}>{all(token.items, base)}</ol>
      ) : (
        <ul>{all(token.items, base)}</ul>
      );
    case 'list_item':
      return <li>{all(token.tokens, base)}</li>;
    case 'table':
      return (
        <div className="manual-table" tabIndex={0}>
          <table>
            <thead hidden={token.header.every((cell) => !cell.text)}>
              <tr>
                {token.header.map((cell, column) => (
                  <th key={column}>{all(cell.tokens, base)}</th>
                ))}
              </tr>
            </thead>
            <tbody>
              {token.rows.map((cells, row) => (
                <tr key={row}>
                  {cells.map((cell, column) => (
                    <td key={column}>{all(cell.tokens, base)}</td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      );
    case 'code':
      return <CodeBlock text={token.text} />;
    case 'codespan':
      return <code>{token.text}</code>;
    case 'link':
      return link(token.href, base, all(token.tokens, base));
    case 'image':
      return <img src={new URL(token.href, `${location.origin}${base}`).pathname} alt={token.text} />;
    case 'text':
      return token.tokens ? all(token.tokens, base) : token.text;
    case 'escape':
      return token.text;
    case 'space':
      return null;
    case 'html':
      return /^<!--((?!-->)[^])*-->\s*$/.test(token.raw) ? null : token.raw;
    default:
      return token.raw;
  }
}

/** `base` is the address of the source, against which its links are resolved. */
export function Markdown({ text, base }: { text: string; base: string }): ReactNode {
  return useMemo(() => all(lexer(text), base), [text, base]);
}
