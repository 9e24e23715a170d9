// The findings of an inspection, with their severity and the links to their evidence.

import { CircleAlert, Info, TriangleAlert } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type { CauseEvidence, Finding, Severity } from "../api/generated";
import { capitalize } from "../lib/format";
import { suggestedQueryHref } from "../state/links";
import type { Params } from "../state/url";
import { Link } from "./Link";
import { Badge } from "./status";
import "./FindingList.css";

const SEVERITY_STYLES = {
  info: { tone: "neutral", icon: Info },
  warning: { tone: "warning", icon: TriangleAlert },
  critical: { tone: "error", icon: CircleAlert },
} as const;

const LINK_LABELS = { promql: "Metrics", logql: "Logs", traceql: "Traces", pyroscope: "Profile" };

/** Shows the name of the severity, unless `children` replaces it. */
export function SeverityBadge(props: { severity: Severity; children?: ReactNode }): ReactElement {
  const { severity, children = capitalize(severity) } = props;
  return <Badge {...SEVERITY_STYLES[severity]}>{children}</Badge>;
}

/** Links to the query of a piece of evidence. `params` are added to the link. */
export function EvidenceLink({
  evidence,
  params,
}: {
  evidence: CauseEvidence;
  params?: Params;
}): ReactElement {
  return (
    <Link className="numeric" href={() => suggestedQueryHref(evidence, params)} title={evidence.query}>
      {LINK_LABELS[evidence.language]}
    </Link>
  );
}

/** A list for a flush panel. */
export function FindingList({
  findings,
}: {
  findings: readonly Pick<Finding, "severity" | "summary" | "evidence">[];
}): ReactElement {
  return (
    <ul className="finding-list" aria-label="Findings">
      {findings.map((finding, index) => (
        <li key={index}>
          <SeverityBadge severity={finding.severity} />
          <div className="section">
            <p>{finding.summary}</p>
            {finding.evidence.map((item, position) => (
              <p key={position} className="secondary">
                {/* The summary of a simple finding is the description of its evidence. */}
                {finding.summary.includes(item.description.slice(1)) ? "Evidence:" : item.description}{" "}
                {item.query && <EvidenceLink evidence={item} />}
              </p>
            ))}
          </div>
        </li>
      ))}
    </ul>
  );
}
