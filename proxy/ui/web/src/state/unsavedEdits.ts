// Asks before unsaved edits are discarded. Editors register here, and `url.ts` checks every navigation against them.

import { useLayoutEffect, useRef, useState } from "react";
import { createStore } from "../lib/store";

interface EditGuard {
  hasEdits(): boolean;
  /** Returns whether a navigation would close the editor. */
  isClosedBy(from: URL, to: URL, isInPlace: boolean): boolean;
}

export interface UnsavedEdits {
  /** Runs `close`, after a confirmation if there are edits. */
  confirm(close: () => void): void;
  /** Ends the protection, because the edits have been saved. */
  release(): void;
}

const guards = new Set<EditGuard>();

/** The action that waits for the user's confirmation. */
export const pendingDiscard = createStore<(() => void) | undefined>(undefined);

addEventListener("beforeunload", (event) => {
  if ([...guards].some((guard) => guard.hasEdits())) event.preventDefault();
});

function askToDiscard(affected: readonly EditGuard[], action: () => void): void {
  pendingDiscard.set(() => {
    for (const guard of affected) guards.delete(guard);
    action();
  });
}

/**
 * Returns false if a navigation loses no edits. Otherwise, asks the user, and calls `resume` after a confirmation.
 * `isInPlace` means that the current view changes its own parameters.
 */
export function blockNavigation(from: URL, to: URL, isInPlace: boolean, resume: () => void): boolean {
  const affected = [...guards].filter((guard) => guard.isClosedBy(from, to, isInPlace) && guard.hasEdits());
  if (affected.length > 0) askToDiscard(affected, resume);
  return affected.length > 0;
}

/**
 * Protects the caller's edits from navigation and from closing the tab. `identityParams` are the URL parameters that
 * select the editor. Without them, as for a dialog, every link and every step through the history counts as leaving.
 */
export function useUnsavedEdits(hasEdits: () => boolean, identityParams?: readonly string[]): UnsavedEdits {
  const current = useRef({ hasEdits, identityParams });
  useLayoutEffect(() => {
    current.current = { hasEdits, identityParams };
  });

  const [guard] = useState<EditGuard>({
    hasEdits: () => current.current.hasEdits(),
    isClosedBy(from, to, isInPlace) {
      const names = current.current.identityParams;
      const isChanged = (name: string): boolean => from.searchParams.get(name) !== to.searchParams.get(name);
      if (from.pathname !== to.pathname || isChanged("tenant")) return true;
      return names ? names.some(isChanged) : !isInPlace;
    },
  });
  useLayoutEffect(() => {
    guards.add(guard);
    return () => void guards.delete(guard);
  }, [guard]);

  return {
    confirm: (close) => (guard.hasEdits() ? askToDiscard([guard], close) : close()),
    release: () => void guards.delete(guard),
  };
}
