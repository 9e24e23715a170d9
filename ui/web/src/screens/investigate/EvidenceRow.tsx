// One piece of evidence: a sentence, a sparkline, and a link to its query.

import type { ReactElement } from "react";
import type { CauseEvidence, Period, ProfileTotals } from "../../api/generated";
import { MIN_TOTALS_STEP_MS, toTotalPoints, totalsRequest } from "../../api/profiles";
import { type RangeQueryData, rangeQueryRequest, type SeriesPoint, toTimeSeries } from "../../api/series";
import { useApi } from "../../api/useApi";
import { Sparkline } from "../../charts/Sparkline";
import { EvidenceLink } from "../../components/FindingList";
import { QueryResult } from "../../components/Panel";
import type { ColorToken } from "../../lib/colors";
import { chooseStepMs, type TimeRange } from "../../lib/time";
import { baselineRangeParams } from "../../state/links";
import { useTimeZone } from "../../state/timeRange";
import { evidenceMetricQuery, formatMinute, sumSeries, toTimeRange } from "./analysis";

const SPARKLINE_HEIGHT = 32;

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
  evidence: CauseEvidence;
  sentence: string;
  color: ColorToken;
  /** The onset of the cause, if it is known. */
  markerMs?: number;
  /** The period with which a profile is compared. */
  baseline: Period;
  range: TimeRange;
}

export function EvidenceRow({
  evidence,
  sentence,
  color,
  markerMs,
  baseline,
  range,
}: EvidenceRowProps): ReactElement {
  const { language } = evidence;
  const stepMs = chooseStepMs(range, 60, language === "pyroscope" ? MIN_TOTALS_STEP_MS : 15_000);
  const query = useApi<RangeQueryData | ProfileTotals>(
    language === "pyroscope"
      ? totalsRequest(evidence.query, range, stepMs)
      : rangeQueryRequest(language, evidenceMetricQuery(evidence, stepMs), range, stepMs),
  );
  const diffParams = baselineRangeParams(toTimeRange(baseline));
  return (
    <li className="investigate-evidence">
      <p>{sentence}</p>
      <div>
        <QueryResult query={query} skeletonHeight={SPARKLINE_HEIGHT}>
          {(data) => {
            const series = "step_ms" in data ? toTotalPoints(data) : sumSeries(toTimeSeries(data));
            const points =
              language === "promql" || language === "pyroscope"
                ? series
                : fillWithZeros(series, range, stepMs);
            return <Sparkline {...{ points, range, stepMs, color, markerMs }} height={SPARKLINE_HEIGHT} />;
          }}
        </QueryResult>
      </div>
      <EvidenceLink evidence={evidence} params={language === "pyroscope" ? diffParams : undefined} />
    </li>
  );
}

/** Labels the time axis that all sparklines share. */
export function TimeAxis({ range, hasMarker }: { range: TimeRange; hasMarker: boolean }): ReactElement {
  const timeZone = useTimeZone();
  return (
    <div className="investigate-evidence investigate-axis secondary">
      <p>{hasMarker && "The dashed line marks the onset."}</p>
      <div className="row">
        <span className="fill">{formatMinute(range.startMs, timeZone)}</span>
        {formatMinute(range.endMs, timeZone)}
      </div>
    </div>
  );
}
