// A resizable panel over the right side of the screen. The screen stays usable and keeps its scroll position.

import { X } from "lucide-react";
import {
  type KeyboardEvent,
  type PointerEvent,
  type ReactElement,
  type ReactNode,
  useEffect,
  useLayoutEffect,
  useRef,
} from "react";
import { createPortal } from "react-dom";
import { useShortcut } from "../lib/browser";
import { clamp } from "../lib/numbers";
import { createStore, useStore } from "../lib/store";
import { IconButton } from "./Button";
import "./Panel.css";

/** The ID of the element that contains the screen and its side panels. */
export const WORKSPACE_ID = "workspace";

const [MIN_WIDTH_PERCENT, MAX_WIDTH_PERCENT] = [20, 90];
const widthPercent = createStore(40);

function setWidth(percent: number): void {
  widthPercent.set(Math.round(clamp(percent, MIN_WIDTH_PERCENT, MAX_WIDTH_PERCENT) * 10) / 10);
}

function resizeWithPointer(event: PointerEvent): void {
  if (!event.currentTarget.hasPointerCapture(event.pointerId)) return;
  const bounds = document.getElementById(WORKSPACE_ID)?.getBoundingClientRect();
  if (bounds) setWidth(((bounds.right - event.clientX) / bounds.width) * 100);
}

function resizeWithKeys({ key }: KeyboardEvent): void {
  setWidth(widthPercent.get() + (key === "ArrowLeft" ? 5 : key === "ArrowRight" ? -5 : 0));
}

interface SidePanelProps {
  /** The accessible name, which is also the title unless `title` is set. */
  label: string;
  title?: ReactNode;
  actions?: ReactNode;
  /** Leaves the focus where it is, so that the arrow keys keep moving through the list that opened the panel. */
  keepsFocus?: boolean;
  /** Narrows the screen instead of covering it, if the window is wide enough. */
  isDocked?: boolean;
  onClose(): void;
  children: ReactNode;
}

export function SidePanel({
  label,
  title,
  actions,
  keepsFocus,
  isDocked,
  onClose,
  children,
}: SidePanelProps): ReactElement {
  const panel = useRef<HTMLElement>(null);
  const width = useStore(widthPercent);
  // Of several open panels, Escape closes the one on top.
  useShortcut("Escape", onClose, () => !panel.current?.nextElementSibling);
  useEffect(() => {
    if (keepsFocus) return;
    const opener = document.activeElement;
    panel.current?.focus();
    return () => (opener instanceof HTMLElement ? opener.focus({ preventScroll: true }) : undefined);
  }, [keepsFocus]);
  useLayoutEffect(() => {
    document.getElementById(WORKSPACE_ID)?.style.setProperty("--side-panel-width", `${width}%`);
  }, [width]);
  return createPortal(
    <aside
      ref={panel}
      className={`side-panel ${isDocked ? "docked" : ""}`}
      style={{ width: `${width}%` }}
      aria-label={label}
      tabIndex={-1}
    >
      <header className="side-panel-header row">
        <h2 className="fill truncate">{title ?? label}</h2>
        {actions}
        <IconButton icon={X} label="Close" onPress={onClose} />
      </header>
      <div className="side-panel-body stack">{children}</div>
      <hr
        className="side-panel-handle"
        aria-label="Panel width"
        aria-orientation="vertical"
        aria-valuenow={width}
        tabIndex={0}
        onPointerDown={(event) => event.currentTarget.setPointerCapture(event.pointerId)}
        onPointerMove={resizeWithPointer}
        onKeyDown={resizeWithKeys}
      />
    </aside>,
    document.getElementById(WORKSPACE_ID) ?? document.body,
  );
}
