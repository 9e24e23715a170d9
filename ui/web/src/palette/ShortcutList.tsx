// The list of keyboard shortcuts.

import type { ReactElement } from "react";
import { ModalDialog } from "../components/Overlay";
import { MODIFIER_KEY } from "../lib/browser";

/** The keys of each action, separated by spaces. */
const SHORTCUTS: Record<string, Record<string, string>> = {
  General: {
    "Search or jump to": `${MODIFIER_KEY} K`,
    "Close a panel or dialog": "Esc",
    "Show this list": "?",
  },
  "Query editor": {
    "Focus the editor": "/",
    "Run the query, or accept the selected suggestion": "Enter",
    "Add a line": "Shift Enter",
    "Run a SQL query, in which Enter adds a line": `${MODIFIER_KEY} Enter`,
    "Show suggestions": "Ctrl Space",
    "Select a suggestion": "↑ ↓",
    "Leave the editor": "Esc",
  },
  "Tables and lists": {
    "Move through rows": "↑ ↓",
    "Open the row": "Enter",
    "Collapse or expand a span": "← →",
    "Search the spans of a trace": "/",
  },
  "Flame graph": {
    "Move between frames": "↑ ↓ ← →",
    "Zoom in": "Enter",
    "Reset the zoom": "Esc",
  },
};

export default function ShortcutList({ onClose }: { onClose(): void }): ReactElement {
  return (
    <ModalDialog title="Keyboard shortcuts" onClose={onClose}>
      <div className="stack">
        {Object.entries(SHORTCUTS).map(([title, shortcuts]) => (
          <section key={title} className="palette-shortcuts">
            <h3 className="secondary">{title}</h3>
            <dl>
              {Object.entries(shortcuts).map(([action, keys]) => (
                <div key={action} className="row">
                  <dt className="fill">{action}</dt>
                  <dd>
                    {keys.split(" ").map((key) => (
                      <kbd key={key}>{key}</kbd>
                    ))}
                  </dd>
                </div>
              ))}
            </dl>
          </section>
        ))}
      </div>
    </ModalDialog>
  );
}
