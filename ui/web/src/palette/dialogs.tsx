// Opens the command palette and the list of shortcuts, which load on first use.

import { Search } from "lucide-react";
import { type ReactElement, type ReactNode, useEffect } from "react";
import { Button } from "react-aria-components";
import { MODIFIER_KEY, useShortcut } from "../lib/browser";
import { lazyComponent } from "../lib/lazyComponent";
import { createStore, useStore } from "../lib/store";
import "./palette.css";

const DIALOGS = {
  palette: lazyComponent(() => import("./CommandPalette")),
  shortcuts: lazyComponent(() => import("./ShortcutList")),
};

export const openDialog = createStore<keyof typeof DIALOGS | undefined>(undefined);

/** Unlike other shortcuts, this one also works in text fields. */
function togglePalette(event: KeyboardEvent): void {
  const hasModifier = MODIFIER_KEY === "Ctrl" ? event.ctrlKey : event.metaKey;
  if (!hasModifier || event.key.toLowerCase() !== "k" || event.altKey || event.shiftKey) return;
  event.preventDefault();
  openDialog.set(openDialog.get() === "palette" ? undefined : "palette");
}

export function GlobalDialogs(): ReactNode {
  const name = useStore(openDialog);
  const Dialog = name && DIALOGS[name];
  useShortcut("?", () => openDialog.set("shortcuts"));
  useEffect(() => {
    window.addEventListener("keydown", togglePalette, { capture: true });
    return () => window.removeEventListener("keydown", togglePalette, { capture: true });
  }, []);
  return Dialog && <Dialog onClose={() => openDialog.set(undefined)} />;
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
