/** Values that are shared by the whole page, inside and outside React. */

import { useSyncExternalStore } from 'react';

export interface Store<T> {
  get: () => T;
  set: (value: T) => void;
  /** A hook that renders its component again when the value changes. */
  use: () => T;
}

export function createStore<T>(initial: T, onChange?: (value: T) => void): Store<T> {
  let current = initial;
  const listeners = new Set<() => void>();
  const get = (): T => current;
  const subscribe = (listener: () => void): (() => void) => {
    listeners.add(listener);
    return () => listeners.delete(listener);
  };
  const useValue = (): T => useSyncExternalStore(subscribe, get);
  const set = (value: T): void => {
    if (value === current) return;
    current = value;
    onChange?.(value);
    listeners.forEach((listener) => listener());
  };
  return { get, set, use: useValue };
}

/** Returns `undefined` if the browser's storage is blocked or full. */
export function withStorage<R>(
  kind: 'localStorage' | 'sessionStorage',
  action: (storage: Storage) => R,
): R | undefined {
  try {
    return action(window[kind]);
  } catch {
    return undefined;
  }
}

/** A choice that the browser remembers, unless its storage is blocked. */
export function createPreference<T extends string>(name: string, choices: readonly T[], fallback: T): Store<T> {
  const key = `causeway.${name}`;
  const stored = withStorage('localStorage', (storage) => storage.getItem(key));
  const initial = choices.find((choice) => choice === stored) ?? fallback;
  return createStore(initial, (value) => withStorage('localStorage', (storage) => storage.setItem(key, value)));
}
