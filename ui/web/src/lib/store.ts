// A value outside React that components can subscribe to.

import { useSyncExternalStore } from "react";

export interface Store<T> {
  get(): T;
  set(value: T): void;
  subscribe(listener: () => void): () => void;
}

export function createStore<T>(initial: T): Store<T> {
  let value = initial;
  const listeners = new Set<() => void>();
  return {
    get: () => value,
    set(next) {
      value = next;
      for (const listener of listeners) listener();
    },
    subscribe(listener) {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
  };
}

/** Creates a store whose value outlives the page. It works without persistence if the browser denies storage. */
export function createPersistentStore(
  storage: "localStorage" | "sessionStorage",
  key: string,
): Store<string> {
  const store = createStore("");
  try {
    const backing = window[storage];
    store.set(backing.getItem(key) ?? "");
    store.subscribe(() => (store.get() ? backing.setItem(key, store.get()) : backing.removeItem(key)));
  } catch {
    // The value then lasts until the page is reloaded.
  }
  return store;
}

export function useStore<T>(store: Store<T>): T {
  return useSyncExternalStore(store.subscribe, store.get);
}
