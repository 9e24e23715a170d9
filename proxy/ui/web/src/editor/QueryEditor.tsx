// The editor for all query languages. CodeMirror loads lazily, so a screen's requests do not wait for it.

import { CircleAlert, Play } from "lucide-react";
import { type ReactElement, type ReactNode, useId, useRef, useState } from "react";
import { type EditorLanguage, LANGUAGE_NAMES } from "../api/series";
import { Button } from "../components/Button";
import { useShortcut } from "../lib/browser";
import { lazyComponent } from "../lib/lazyComponent";
import { refresh } from "../state/timeRange";
import { useQueryError } from "./useQueryError";
import "./QueryEditor.css";

const CodeInput = lazyComponent(() => import("./CodeInput"));

export interface QueryEditorProps {
  language: EditorLanguage;
  /** The accessible name, such as `LogQL query`. */
  label: string;
  /** The query that is being shown. The editor keeps its own draft, which a new value replaces. */
  value: string;
  placeholder?: string;
  /** Called on Enter (Ctrl+Enter in SQL) and by the Run button. The editor also refreshes the time range. */
  onRun(query: string): void;
  /** Controls after the Run button. A function receives the draft. */
  children?: ReactNode | ((draft: string) => ReactNode);
}

export function QueryEditor(props: QueryEditorProps): ReactElement {
  const { language, label, value, placeholder = "", onRun, children } = props;
  const [draft, setDraft] = useState({ base: value, text: value });
  if (draft.base !== value) setDraft({ base: value, text: value });
  const error = useQueryError(language, draft.text);
  const errorId = useId();
  const field = useRef<HTMLDivElement>(null);
  const [focusCount, setFocusCount] = useState(0);
  useShortcut(
    "/",
    () => setFocusCount(focusCount + 1),
    () => document.querySelector(".editor-field") === field.current,
  );
  function run(text: string): void {
    onRun(text);
    refresh();
  }
  const staticText = (
    <div className={`editor-static ${draft.text ? "" : "secondary truncate"}`} aria-busy>
      {draft.text || placeholder}
    </div>
  );
  return (
    <div className={`editor ${language === "sql" ? "multiline" : ""}`}>
      <div ref={field} className={`editor-field ${error ? "invalid" : ""}`}>
        <span className="editor-language">{LANGUAGE_NAMES[language]}</span>
        <CodeInput
          fallback={staticText}
          {...{ language, label, placeholder, error, errorId, focusCount }}
          text={draft.text}
          onChange={(text) => setDraft({ base: value, text })}
          onRun={run}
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
      <Button variant="primary" icon={Play} onPress={() => run(draft.text)}>
        Run
      </Button>
      {typeof children === "function" ? children(draft.text) : children}
    </div>
  );
}
