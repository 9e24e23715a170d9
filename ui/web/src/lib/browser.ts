// The clipboard, downloads and keyboard shortcuts.

import { useEffect, useEffectEvent } from "react";
import { type CsvCell, toCsv } from "./csv";

export const MODIFIER_KEY = /Mac|iPhone|iPad/.test(navigator.userAgent) ? "⌘" : "Ctrl";

export async function copyText(text: string): Promise<void> {
  if (window.isSecureContext) return navigator.clipboard.writeText(text);
  // The clipboard API needs HTTPS, and many installations use plain HTTP.
  const write = (event: ClipboardEvent): void => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", write, { once: true });
  document.execCommand("copy");
}

export function downloadFile(name: string, contents: Blob): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(contents);
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}

/** Downloads a table as a file that is named after `title`. */
export function downloadCsv(title: string, rows: readonly (readonly CsvCell[])[]): void {
  const words = title.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? ["data"];
  downloadFile(`${words.slice(0, 12).join("-")}.csv`, new Blob([toCsv(rows)], { type: "text/csv" }));
}

/** Calls `action` when `key` is pressed without Ctrl, Alt or Cmd outside a text field or a dialog. */
export function useShortcut(key: string, action: () => void, isEnabled = (): boolean => true): void {
  const onKeyDown = useEffectEvent((event: KeyboardEvent) => {
    if (event.key !== key || event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
    const target = event.target instanceof Element ? event.target : undefined;
    if (
      target?.closest("input, textarea, [contenteditable=true], [role=dialog], [role=menu]") ||
      !isEnabled()
    )
      return;
    event.preventDefault();
    action();
  });
  useEffect(() => {
    window.addEventListener("keydown", onKeyDown);
    return () => window.removeEventListener("keydown", onKeyDown);
  }, []);
}

/** A ref that focuses its element. It does not scroll, because a popover is not yet in its place. */
export function focusOnMount(element: HTMLElement | null): void {
  element?.focus({ preventScroll: true });
}
