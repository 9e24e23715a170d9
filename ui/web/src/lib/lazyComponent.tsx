// Loads a component's code on first use. `React.lazy` would show the component up to 300 ms after it has loaded,
// because Suspense throttles the removal of fallbacks.

import type { ComponentType, ReactNode } from "react";
import { createStore, useStore } from "./store";

export interface LazyComponent<Props> {
  (props: Props & { fallback?: ReactNode }): ReactNode;
  /** Starts loading before the first render. */
  preload(): void;
}

export function lazyComponent<Props extends object>(
  load: () => Promise<{ default: ComponentType<Props> }>,
): LazyComponent<Props> {
  const result = createStore<{ default: ComponentType<Props> } | Error | undefined>(undefined);
  let isRequested = false;
  function preload(): void {
    if (!isRequested) load().then(result.set, result.set);
    isRequested = true;
  }
  function Lazy(props: Props & { fallback?: ReactNode }): ReactNode {
    preload();
    const loaded = useStore(result);
    if (loaded instanceof Error) throw loaded;
    return loaded ? <loaded.default {...props} /> : props.fallback;
  }
  return Object.assign(Lazy, { preload });
}
