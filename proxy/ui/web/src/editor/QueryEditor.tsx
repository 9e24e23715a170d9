// The editor for PromQL, LogQL and TraceQL.

import { type ReactElement, type ReactNode, useState } from "react";
import type { QueryLanguage } from "../api/series";
import { Button } from "../components/Button";
import { refresh } from "../state/timeRange";

export interface QueryEditorProps {
  language: QueryLanguage;
  /** The accessible name, such as `LogQL query`. */
  label: string;
  /** The query that is being shown. The editor keeps its own draft, which a new value replaces. */
  value: string;
  placeholder?: string;
  /** Called on Enter and by the Run button. The editor also refreshes the time range. */
  onRun(query: string): void;
  /** Controls after the Run button. */
  children?: ReactNode;
}

export function QueryEditor(props: QueryEditorProps): ReactElement {
  return <Draft key={props.value} {...props} />;
}

function Draft({ label, value, placeholder, onRun, children }: QueryEditorProps): ReactElement {
  const [draft, setDraft] = useState(value);
  function run(): void {
    onRun(draft);
    refresh();
  }
  return (
    <div className="row">
      <input
        className="input mono fill"
        aria-label={label}
        placeholder={placeholder}
        value={draft}
        onChange={(event) => setDraft(event.target.value)}
        onKeyDown={(event) => event.key === "Enter" && run()}
      />
      <Button variant="primary" onPress={run}>
        Run
      </Button>
      {children}
    </div>
  );
}
