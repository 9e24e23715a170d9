// Explains the marks that occur in the waterfall.

import { CircleAlert, Clock, Link2 } from "lucide-react";
import { memo, type ReactElement } from "react";
import { formatCount } from "../../lib/format";
import { ANALYSIS_LIMIT } from "./analysis";
import type { Row } from "./rows";
import { findNetworkGaps } from "./timeline";
import type { Interval, Span, Trace } from "./trace";
import { MAX_INDENT_DEPTH } from "./WaterfallRow";

interface LegendProps {
  trace: Trace;
  rows: readonly Row[];
  criticalPath: ReadonlyMap<Span, Interval[]>;
}

export const Legend = memo(function Legend({
  trace: { spans },
  rows,
  criticalPath,
}: LegendProps): ReactElement {
  const pathLimit = criticalPath.size < ANALYSIS_LIMIT ? "" : `, top ${formatCount(ANALYSIS_LIMIT)} spans`;
  return (
    <ul className="trace-legend secondary" aria-label="Legend">
      {criticalPath.size > 0 && (
        <li>
          <span className="trace-critical" />
          Critical path (sets the duration){pathLimit}
        </li>
      )}
      {spans.some((span) => findNetworkGaps(span).length > 0) && (
        <li>
          <span className="trace-gap" />
          Network gap (in transit)
        </li>
      )}
      {spans.some(({ isFailed }) => isFailed) && (
        <li>
          <CircleAlert className="text-error" />
          Failed
        </li>
      )}
      {spans.some(({ otlp }) => !otlp) && (
        <li>
          <span className="trace-missing" />
          Missing span (estimated)
        </li>
      )}
      {spans.some(({ inferredFrom }) => inferredFrom) && (
        <li>
          <Link2 />
          Inferred parent
        </li>
      )}
      {spans.some(({ shiftNs }) => shiftNs !== 0) && (
        <li>
          <Clock className="text-warning" />
          Clock skew corrected
        </li>
      )}
      {rows.some(({ type, indent }) => type !== "log" && indent > MAX_INDENT_DEPTH) && (
        <li>
          <span className="trace-count">↳</span>Depth
        </li>
      )}
    </ul>
  );
});
