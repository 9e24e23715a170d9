// One piece of evidence: a sentence, a sparkline on the time axis of the symptom chart, and a link to its query.

import type { ReactElement } from "react";
import { type RangeQueryData, rangeQueryRequest, type SeriesPoint, toTimeSeries } from "../../api/series";
import { useApi } from "../../api/useApi";
import { Sparkline } from "../../charts/Sparkline";
import { Link } from "../../components/Link";
import { QueryResult } from "../../components/Panel";
import type { ColorToken } from "../../lib/colors";
import { chooseStepMs, formatClock, type TimeRange } from "../../lib/time";
import { suggestedQueryHref } from "../../state/links";
import { useTimeRange, useTimeZone } from "../../state/timeRange";
import { type Evidence, evidenceMetricQuery } from "./analysis";

const SPARKLINE_HEIGHT = 32;
const LINK_LABELS = { promql: "Metrics", logql: "Logs", traceql: "Traces" };

/** Adds the steps in which a search has no matches. */
function fillWithZeros(
  points: readonly SeriesPoint[],
  { startMs, endMs }: TimeRange,
  stepMs: number,
): SeriesPoint[] {
  const counts = new Map(points);
  const firstMs = Math.ceil(startMs / stepMs) * stepMs;
  return Array.from({ length: Math.floor((endMs - firstMs) / stepMs) + 1 }, (_, index) => {
    const timeMs = firstMs + index * stepMs;
    return [timeMs, counts.get(timeMs) ?? 0];
  });
}

interface EvidenceRowProps {
  evidence: Evidence;
  sentence: string;
  color: ColorToken;
  markerMs: number;
}

export function EvidenceRow({ evidence, sentence, color, markerMs }: EvidenceRowProps): ReactElement {
  const { language } = evidence;
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, 60, 15_000);
  const query = useApi<RangeQueryData>(
    rangeQueryRequest(language, evidenceMetricQuery(evidence, stepMs), range, stepMs),
  );
  return (
    <li className="investigate-evidence">
      <p>{sentence}</p>
      <div>
        <QueryResult query={query} skeletonHeight={SPARKLINE_HEIGHT}>
          {(data) => {
            const series = toTimeSeries(data)[0]?.points ?? [];
            const points = language === "promql" ? series : fillWithZeros(series, range, stepMs);
            return <Sparkline {...{ points, range, stepMs, color, markerMs }} height={SPARKLINE_HEIGHT} />;
          }}
        </QueryResult>
      </div>
      <Link className="numeric" href={() => suggestedQueryHref(evidence)} title={evidence.query}>
        {LINK_LABELS[language]}
      </Link>
    </li>
  );
}

/** Labels the time axis that all sparklines share. */
export function TimeAxis({ markerLabel }: { markerLabel: string }): ReactElement {
  const [{ startMs, endMs }, timeZone] = [useTimeRange(), useTimeZone()];
  return (
    <div className="investigate-evidence investigate-axis secondary">
      <p>The dashed line marks the {markerLabel}.</p>
      <div className="row">
        <span className="fill">{formatClock(startMs, timeZone).slice(0, 5)}</span>
        {formatClock(endMs, timeZone).slice(0, 5)}
      </div>
    </div>
  );
}
