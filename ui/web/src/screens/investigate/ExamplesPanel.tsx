// Failing log lines and spans of the most likely cause.

import type { ReactElement } from "react";
import {
  correlatePeriodParams,
  correlateRequest,
  selectExamples,
  serviceOriginParams,
} from "../../api/correlate";
import type { Cause, CorrelateReport } from "../../api/generated";
import { serviceLabels } from "../../api/serviceId";
import { useApiOnce } from "../../api/useApi";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { EmptyState } from "../../components/status";
import type { TimeRange } from "../../lib/time";
import { Examples } from "../../related/Examples";
import { relatedHref } from "../../related/relatedLink";

/** Returns the part of the period in which the cause was active. Failures outside it have other causes. */
function activePeriod({ onset, recovered }: Cause, period: TimeRange): TimeRange {
  const startMs = Math.max(period.startMs, Math.floor(onset ?? 0) * 1000);
  const endMs = Math.min(period.endMs, Math.ceil(recovered ?? Number.POSITIVE_INFINITY) * 1000);
  return startMs < endMs ? { startMs, endMs } : period;
}

export function ExamplesPanel({ cause, period }: { cause: Cause; period: TimeRange }): ReactElement {
  const series = serviceLabels(cause);
  const timeParams = correlatePeriodParams(activePeriod(cause, period));
  const query = useApiOnce<CorrelateReport>(
    correlateRequest({ ...serviceOriginParams(cause), ...timeParams, signals: "logs,traces", limit: 1 }),
  );
  return (
    <QueryPanel
      title={`Examples from ${cause.service}`}
      actions={<Link href={() => relatedHref({ series, timeMs: timeParams.time * 1000 })}>More</Link>}
      query={query}
    >
      {({ neighbors }) => {
        const examples = selectExamples(neighbors);
        return examples.length > 0 ? (
          <Examples examples={examples} />
        ) : (
          <EmptyState title="No log lines or spans in the analyzed period" />
        );
      }}
    </QueryPanel>
  );
}
