// A row of key figures at the top of a screen.

import type { ReactElement } from "react";
import { ExternalLink } from "./Link";
import "./FactList.css";

export interface Fact {
  label: string;
  value: string;
  detail?: string;
  runbook?: string;
}

export function FactList({ facts }: { facts: readonly Fact[] }): ReactElement {
  return (
    <dl className="fact-list panel">
      {facts.map(({ label, value, detail, runbook }) => (
        <div key={label}>
          <dt className="secondary truncate">{label}</dt>
          <dd className="fact-value">{value}</dd>
          <dd className="secondary">
            {runbook ? <ExternalLink url={runbook}>Runbook</ExternalLink> : detail}
          </dd>
        </div>
      ))}
    </dl>
  );
}
