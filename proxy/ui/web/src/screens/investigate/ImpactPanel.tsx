// The endpoints and callers whose requests the fault affects.

import type { ReactElement, ReactNode } from "react";
import type { AffectedShare, Period } from "../../api/generated";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { EmptyState, ShareBar } from "../../components/status";
import type { ColorToken } from "../../lib/colors";
import { formatCount, formatPercent } from "../../lib/format";
import { suggestedQueryHref } from "../../state/links";
import type { Analysis } from "./useAnalysis";

const MAX_ROWS = 5;

export function ImpactPanel({ analysis: { impact, countsFailures } }: { analysis: Analysis }): ReactElement {
  const service = impact.response?.data.service;
  const color = countsFailures ? "--error" : "--series-0";
  return (
    <QueryPanel
      title="Impact"
      note={service && `Requests that ${countsFailures ? "failed in" : "reached"} ${service}`}
      // The request waits for the causes.
      query={{ ...impact, isLoading: impact.isLoading || !impact.request }}
    >
      {({ window, endpoints, callers }) =>
        endpoints.length === 0 ? (
          <EmptyState title="No affected requests" />
        ) : (
          <div className="investigate-impact">
            <ShareList title="Endpoints" rows={endpoints} window={window} color={color} />
            <ShareList title="Callers" rows={callers} window={window} color={color} />
          </div>
        )
      }
    </QueryPanel>
  );
}

interface ShareListProps {
  title: string;
  rows: readonly (AffectedShare & { service: string; name?: string })[];
  window: Period;
  color: ColorToken;
}

function ShareList({ title, rows, window, color }: ShareListProps): ReactNode {
  if (rows.length === 0) return null;
  return (
    <>
      <h3 className="secondary">
        {title} {rows.length > MAX_ROWS && `(${MAX_ROWS} of ${formatCount(rows.length)})`}
      </h3>
      {rows.slice(0, MAX_ROWS).map(({ service, name, affected, total, share, query }) => (
        <div key={query}>
          <Link
            className="truncate"
            title={name && `${service}: ${name}`}
            href={() => suggestedQueryHref({ language: "traceql", query, ...window })}
          >
            {name ?? service}
          </Link>
          <span className="secondary numeric">{`${formatCount(affected)} of ${formatCount(total)}`}</span>
          <ShareBar share={share} color={color} />
          <span className="numeric">{formatPercent(share)}</span>
        </div>
      ))}
    </>
  );
}
