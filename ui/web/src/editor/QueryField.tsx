// The field for a query in any language, with highlighting, completion and errors. CodeMirror loads after a
// screen's first results, because it would delay them.

import { CircleAlert } from "lucide-react";
import { type KeyboardEvent, type ReactElement, useId, useRef, useState } from "react";
import { type EditorLanguage, LANGUAGE_NAMES } from "../api/series";
import { waitForRequests } from "../api/useApi";
import { useShortcut } from "../lib/browser";
import { lazyComponent } from "../lib/lazyComponent";
import { useQueryError } from "./useQueryError";
import "./QueryEditor.css";

const CodeInput = lazyComponent(async () => {
  await waitForRequests();
  return import("./CodeInput");
});

interface QueryFieldProps {
  language: EditorLanguage;
  /** The accessible name, such as `LogQL query`. */
  label: string;
  value: string;
  placeholder?: string;
  /** Turns off the syntax check, for text that is not yet a query, such as one with dashboard variables. */
  isTemplate?: boolean;
  onChange(query: string): void;
  /** Called on Enter (Ctrl+Enter in SQL). */
  onRun?(query: string): void;
}

/** Keeps an Escape that has closed the completion list from also closing the dialog around the field. */
function containEscape(event: KeyboardEvent): void {
  if (event.key === "Escape" && event.defaultPrevented) event.stopPropagation();
}

/** Use it inside an element with the class `editor`. For a screen's main query, use `QueryEditor`. */
export function QueryField(props: QueryFieldProps): ReactElement {
  const { language, label, value, placeholder = "", isTemplate, onChange, onRun = onChange } = props;
  const error = useQueryError(language, isTemplate ? "" : value);
  const errorId = useId();
  const field = useRef<HTMLDivElement>(null);
  const [focusCount, setFocusCount] = useState(0);
  useShortcut(
    "/",
    () => setFocusCount(focusCount + 1),
    () => document.querySelector(".editor-field") === field.current,
  );

  const staticText = (
    <div
      className={`editor-static ${value ? "" : "secondary truncate"}`}
      aria-busy
      onPointerDown={() => setFocusCount(focusCount + 1)}
    >
      {value || placeholder}
    </div>
  );
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: the events come from the editor inside
    <div ref={field} className={`editor-field ${error ? "invalid" : ""}`} onKeyDown={containEscape}>
      <span className="editor-language">{LANGUAGE_NAMES[language]}</span>
      <CodeInput
        fallback={staticText}
        text={value}
        {...{ language, label, placeholder, error, errorId, focusCount, onChange, onRun }}
      />
      <div id={errorId} aria-live="polite">
        {error && (
          <div className="editor-error">
            <CircleAlert />
            {error.message}
          </div>
        )}
      </div>
    </div>
  );
}
