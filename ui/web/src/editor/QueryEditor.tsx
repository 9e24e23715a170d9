// The main query of a screen: a field that keeps a draft until the user runs it.

import { Play } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import type { EditorLanguage } from "../api/series";
import { Button } from "../components/Button";
import { refresh } from "../state/timeRange";
import { QueryField } from "./QueryField";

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
  const { language, label, value, placeholder, onRun, children } = props;
  const [draft, setDraft] = useState({ base: value, text: value });
  if (draft.base !== value) setDraft({ base: value, text: value });

  function run(text: string): void {
    onRun(text);
    refresh();
  }

  return (
    <div className={`editor ${language === "sql" ? "multiline" : ""}`}>
      <QueryField
        {...{ language, label, placeholder }}
        value={draft.text}
        onChange={(text) => setDraft({ base: value, text })}
        onRun={run}
      />
      <Button variant="primary" icon={Play} onPress={() => run(draft.text)}>
        Run
      </Button>
      {typeof children === "function" ? children(draft.text) : children}
    </div>
  );
}
