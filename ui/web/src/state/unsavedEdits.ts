// Protects unsaved edits with a confirmation. Editors register here, and `url.ts` checks every navigation against them.

import { useLayoutEffect, useRef, useState } from "react";
import { createStore } from "../lib/store";

interface Editor {
  hasEdits(): boolean;
  close(): void;
  /**
   * The URL parameters that select the editor. Without them, as for a dialog, every link and every step through the
   * history counts as leaving.
   */
  identityParams?: readonly string[];
}

interface EditGuard extends Editor {
  /** Returns whether a navigation would close the editor. */
  isClosedBy(from: URL, to: URL, isInPlace: boolean): boolean;
}

export interface UnsavedEdits {
  /** Closes the editor, after a confirmation if there are edits. */
  confirmClose(): void;
  /** Closes the editor without a confirmation, such as after saving. */
  close(): void;
}

const guards = new Set<EditGuard>();

/** The action that waits for the user's confirmation, with its cause unless the user has started it. */
export const pendingDiscard = createStore<{ run(): void; cause?: string } | undefined>(undefined);

function hasAnyEdits(): boolean {
  return [...guards].some((guard) => guard.hasEdits());
}

/** Runs an action that closes all editors, after a confirmation if any of them has edits. */
export function confirmDiscard(run: () => void, cause?: string): void {
  if (hasAnyEdits()) pendingDiscard.set({ run, cause });
  else run();
}

globalThis.addEventListener?.("beforeunload", (event) => {
  if (hasAnyEdits()) event.preventDefault();
});

/** The target of the navigation that the user has just confirmed. */
let confirmedHref: string | undefined;

/**
 * Returns false if a navigation loses no edits. Otherwise, opens the confirmation, which can call `retry`.
 * `isInPlace` means that the current view changes its own parameters.
 */
export function blockNavigation(from: URL, to: URL, isInPlace: boolean, retry: () => void): boolean {
  const affected = [...guards].filter((guard) => guard.isClosedBy(from, to, isInPlace) && guard.hasEdits());
  const isConfirmed = to.href === confirmedHref;
  confirmedHref = undefined;
  if (affected.length === 0) return false;

  if (isConfirmed) {
    // A dialog that does not depend on the URL is still open after the next view has rendered.
    setTimeout(() => {
      for (const guard of affected) if (guards.has(guard)) guard.close();
    });
    return false;
  }

  pendingDiscard.set({
    run() {
      confirmedHref = to.href;
      retry();
    },
  });
  return true;
}

/** Protects the caller's edits from navigation and from closing the tab. */
export function useUnsavedEdits(editor: Editor): UnsavedEdits {
  const latest = useRef(editor);
  useLayoutEffect(() => {
    latest.current = editor;
  });

  const [guard] = useState<EditGuard>({
    hasEdits: () => latest.current.hasEdits(),
    close: () => latest.current.close(),
    isClosedBy(from, to, isInPlace) {
      const names = latest.current.identityParams;
      const isChanged = (name: string): boolean => from.searchParams.get(name) !== to.searchParams.get(name);
      if (from.pathname !== to.pathname || isChanged("tenant")) return true;
      return names ? names.some(isChanged) : !isInPlace;
    },
  });
  useLayoutEffect(() => {
    guards.add(guard);
    return () => void guards.delete(guard);
  }, [guard]);

  function close(): void {
    guards.delete(guard);
    guard.close();
  }

  return {
    close,
    confirmClose: () => (guard.hasEdits() ? pendingDiscard.set({ run: close }) : guard.close()),
  };
}
