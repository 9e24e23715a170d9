// Opens the command palette and the list of shortcuts, which load on first use.

import { Search } from "lucide-react";
import { lazy, type ReactElement, Suspense, useDeferredValue, useEffect } from "react";
import { Button } from "react-aria-components";
import { useShortcut } from "../lib/browser";
import { createStore, useStore } from "../lib/store";
import "./palette.css";

const DIALOGS = {
  palette: lazy(() => import("./CommandPalette")),
  shortcuts: lazy(() => import("./ShortcutList")),
};

export const MODIFIER_KEY = /Mac|iPhone|iPad/.test(navigator.userAgent) ? "⌘" : "Ctrl";
export const openDialog = createStore<keyof typeof DIALOGS | undefined>(undefined);

/** Unlike other shortcuts, this one also works in text fields. */
function togglePalette(event: KeyboardEvent): void {
  const hasModifier = MODIFIER_KEY === "Ctrl" ? event.ctrlKey : event.metaKey;
  if (!hasModifier || event.key.toLowerCase() !== "k" || event.altKey || event.shiftKey) return;
  event.preventDefault();
  openDialog.set(openDialog.get() === "palette" ? undefined : "palette");
}

export function GlobalDialogs(): ReactElement {
  const name = useStore(openDialog);
  // Deferring the opening skips the Suspense fallback, which would delay the dialog while the user is already typing.
  const Dialog = useDeferredValue(name) === name && name && DIALOGS[name];
  useShortcut("?", () => openDialog.set("shortcuts"));
  useEffect(() => {
    window.addEventListener("keydown", togglePalette, { capture: true });
    return () => window.removeEventListener("keydown", togglePalette, { capture: true });
  }, []);
  return <Suspense>{Dialog && <Dialog onClose={() => openDialog.set(undefined)} />}</Suspense>;
}

export function PaletteButton(): ReactElement {
  return (
    <Button className="button palette-button" onPress={() => openDialog.set("palette")}>
      <Search />
      <span className="fill truncate">Search or jump to…</span>
      <kbd>{MODIFIER_KEY} K</kbd>
    </Button>
  );
}
