// Detects changes to the fields inside an element, so that a form dialog needs no bookkeeping of its own.

import { type ComponentProps, useRef } from "react";

const FIELDS = "input, textarea, [contenteditable], .select > .button, .button[aria-pressed], [role=radio]";

function readFields(container: HTMLElement | null): string {
  const values = [...(container?.querySelectorAll(FIELDS) ?? [])].map((field) => {
    if (field instanceof HTMLInputElement) return [field.value, field.checked];
    if (field instanceof HTMLTextAreaElement) return field.value;
    return [field.textContent, field.ariaPressed, field.ariaChecked];
  });
  return JSON.stringify(values);
}

/** Returns the props for the element, and a function that returns whether the user has changed a field. */
export function useFormChanges(): [ComponentProps<"div">, () => boolean] {
  const ref = useRef<HTMLDivElement>(null);
  const initial = useRef<string>(undefined);

  // Fields can load their values, so the comparison starts at the user's first action.
  function remember(): void {
    initial.current ??= readFields(ref.current);
  }

  // Dropped text and autofill change a field without an earlier action.
  function markChanged(): void {
    initial.current ??= "";
  }

  return [
    { ref, onPointerDownCapture: remember, onKeyDownCapture: remember, onInputCapture: markChanged },
    () => initial.current !== undefined && initial.current !== readFields(ref.current),
  ];
}
