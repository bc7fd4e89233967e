/** A scrolling view that renders only the visible rows. */

import {
  useEffect,
  useLayoutEffect,
  useRef,
  useState,
  type CSSProperties,
  type KeyboardEvent,
  type ReactNode,
} from 'react';
import { LogRows } from './LogRows';
import type { LogText } from './LogText';
import type { Match } from './useSearch';

/** As in logs.css. */
const ROW_PX = 20;
/** Browsers limit an element's height. In a longer log, a pixel of the scroll range stands for more than one. */
const SCROLL_PX_MAX = 4_000_000;
/** Rows rendered outside the view, so that a selection survives a short scroll. */
const MARGIN_ROWS = 20;

interface LogScreenProps {
  label: string;
  text: LogText;
  /** False for an excerpt, whose line numbers are not known. */
  numbered: boolean;
  /** Whether the view stays at the end. */
  following: boolean;
  onFollow: (following: boolean) => void;
  needle: string;
  /** The view moves to this match when it changes. */
  current?: Match;
}

export function LogScreen({ label, text, numbered, following, onFollow, needle, current }: LogScreenProps): ReactNode {
  const element = useRef<HTMLDivElement>(null);
  const [height, setHeight] = useState(0);
  // The pixel of the whole log that is at the top of the view. The scroll bar follows it.
  const [position, setPosition] = useState(needle ? 0 : Infinity);
  const barAt = useRef(0);

  const range = Math.max(0, text.rowCount * ROW_PX - height);
  const scale = Math.max(1, range / SCROLL_PX_MAX);
  const top = following ? range : Math.min(position, range);
  if (following && position !== range) setPosition(range);
  const moveTo = (target: number): void => {
    setPosition(Math.max(0, Math.min(range, target)));
    onFollow(target >= range - 1);
  };

  const key = current && `${needle}:${current.block}:${current.offset}`;
  const [shownKey, setShownKey] = useState<string>();
  if (key !== shownKey) {
    setShownKey(key);
    if (current) setPosition(Math.max(0, text.rowAt(current.block, current.offset) * ROW_PX - height / 2));
  }

  useLayoutEffect(() => {
    const view = element.current;
    if (!view) return undefined;
    const observer = new ResizeObserver(() => setHeight(view.clientHeight));
    observer.observe(view);
    return () => observer.disconnect();
  }, []);

  useLayoutEffect(() => {
    const view = element.current;
    if (!view) return;
    if (Math.abs(barAt.current - top / scale) >= 1) view.scrollTop = top / scale;
    barAt.current = view.scrollTop;
  }, [top, scale]);

  useLayoutEffect(() => {
    const [view, mark] = [element.current, element.current?.querySelector<HTMLElement>('mark.current')];
    if (view && mark)
      view.scrollLeft =
        mark.offsetLeft + mark.offsetWidth < view.clientWidth ? 0 : mark.offsetLeft - view.clientWidth / 2;
  }, [shownKey]);

  // The browser's own steps would skip rows of a scaled log. React's wheel listeners are passive.
  useEffect(() => {
    const view = element.current;
    if (!view || scale === 1) return undefined;
    const onWheel = (event: WheelEvent): void => {
      if (event.ctrlKey || event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) return;
      event.preventDefault();
      moveTo(top + event.deltaY * (event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : ROW_PX));
    };
    view.addEventListener('wheel', onWheel, { passive: false });
    return () => view.removeEventListener('wheel', onWheel);
  });

  const onKeyDown = (event: KeyboardEvent): void => {
    const page = height - ROW_PX;
    const steps = { ArrowUp: -ROW_PX, ArrowDown: ROW_PX, PageUp: -page, PageDown: page, Home: -range, End: range };
    const step = (steps as Partial<Record<string, number>>)[event.key];
    if (step === undefined) return;
    event.preventDefault();
    moveTo(top + step);
  };

  const onScroll = (): void => {
    const at = element.current?.scrollTop ?? 0;
    if (at === barAt.current) return;
    barAt.current = at;
    moveTo(at >= range / scale - 1 ? range : at * scale);
  };

  const first = Math.max(0, Math.floor(top / ROW_PX) - MARGIN_ROWS);
  const rows = text.rows(first, Math.ceil(height / ROW_PX) + 2 * MARGIN_ROWS);
  const digits = { '--digits': `${text.rowCount}`.length } as CSSProperties;
  return (
    <div
      ref={element}
      className={numbered ? 'log log-screen numbered' : 'log log-screen'}
      role="group"
      aria-label={label}
      tabIndex={0}
      style={digits}
      onScroll={onScroll}
      onKeyDown={onKeyDown}
    >
      <div style={{ height: range / scale + height }}>
        <div className="log-window" style={{ height }}>
          <div style={{ translate: `0 ${first * ROW_PX - top}px` }}>
            <LogRows text={text} rows={rows} needle={needle} current={current} />
          </div>
        </div>
      </div>
    </div>
  );
}
