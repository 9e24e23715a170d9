// The open dialog and the latest confirmation. `ActionHost` renders them outside the lists, so that a form stays open
// if a reload removes the row that opened it.

import type { ReactElement } from "react";
import type { Labels } from "../../lib/format";
import { createStore } from "../../lib/store";
import { setParams } from "../../state/url";
import { formatMatchers, toMatchers } from "./matchers";

export const currentDialog = createStore<ReactElement | undefined>(undefined);
export const confirmation = createStore("");

export function showDialog(dialog: ReactElement): void {
  currentDialog.set(dialog);
}

export function closeDialog(): void {
  currentDialog.set(undefined);
}

/** Opens the form for a new silence. It is part of the URL, so that notifications can link to it. */
export function openSilenceForm(matchers: string, comment?: string): void {
  setParams({ silence: matchers, comment });
}

export function closeSilenceForm(): void {
  setParams({ silence: undefined, comment: undefined }, { replace: true });
}

export function silenceLabels(labels: Labels): void {
  openSilenceForm(formatMatchers(toMatchers(labels)));
}
