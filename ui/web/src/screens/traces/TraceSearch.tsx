// The filters, charts, results and comparison of a span query.

import { Scale, X } from "lucide-react";
import type { ReactElement } from "react";
import { type ApiRequest, fetchApi } from "../../api/client";
import { secondsParams } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import type { HeatmapSelection } from "../../charts/Heatmap";
import { Button } from "../../components/Button";
import { QueryPanel } from "../../components/Panel";
import { NoResults } from "../../components/status";
import { formatCount, formatSeconds, pluralize } from "../../lib/format";
import type { TimeRange } from "../../lib/time";
import { formatClock } from "../../lib/time";
import { useTimeRange, useTimeZone } from "../../state/timeRange";
import { setParams, useChoiceParam, useParam } from "../../state/url";
import { QuickFilters } from "./QuickFilters";
import { SpanCharts } from "./SpanCharts";
import { SpanComparison } from "./SpanComparison";
import { findSlowestTraces } from "./slowestTraces";
import { appendStage, ERROR_CONDITION, selectSpans } from "./spanQuery";
import { durationCondition, formatBox, parseBox } from "./spanSeries";
import { SORT_PARAM, TraceTable } from "./TraceTable";
import { SELECT_STAGE, type SearchData } from "./traceRows";

const LIMITS = ["100", "500", "2000"] as const;
const SPANS_PER_TRACE = 8;
const SLOWEST_FIRST = "-Duration";

interface TraceSearchProps {
  query: string;
  onChange(query: string): void;
}

/** Loads the newest traces, or the slowest of the whole range if the table is sorted that way. */
function useSearch(query: string, range: TimeRange, limit: number): ApiQuery<SearchData> {
  const isSlowestFirst = useParam(SORT_PARAM) === SLOWEST_FIRST;
  const toRequest = (spans: string, pageSize: number): ApiRequest => ({
    path: "/tempo/api/search",
    params: {
      q: appendStage(spans, SELECT_STAGE),
      ...secondsParams(range),
      limit: pageSize,
      spss: SPANS_PER_TRACE,
    },
  });
  const loadSlowest: typeof fetchApi<SearchData> = (_request, options) =>
    findSlowestTraces((minMs, pageSize) => {
      const spans = minMs > 0 ? selectSpans(query, `trace:duration >= ${minMs}ms`) : query;
      return fetchApi(toRequest(spans, pageSize), options);
    }, limit);

  const request = toRequest(query, limit);
  return useApi<SearchData>(
    isSlowestFirst ? { ...request, variant: "slowest" } : request,
    isSlowestFirst ? loadSlowest : fetchApi,
  );
}

/** The parameter `box` selects a box on the heatmap. `compare` compares that box, or else the failed spans. */
export function TraceSearch({ query, onChange }: TraceSearchProps): ReactElement {
  const range = useTimeRange();
  const box = parseBox(useParam("box"));
  const isComparing = useParam("compare") !== "";
  const limit = useChoiceParam("limit", LIMITS);
  const condition = box ? durationCondition(box) : isComparing ? ERROR_CONDITION : "";
  // A search includes the whole second in which it ends, which is outside a box.
  const searchedRange = box ? { ...box, endMs: box.endMs - 1 } : range;
  const search = useSearch(condition ? selectSpans(query, condition) : query, searchedRange, Number(limit));
  // The charts would only repeat the error or the empty result of the search.
  const hasCharts = !search.error && (condition !== "" || search.response?.data.traces.length !== 0);
  return (
    <>
      <div className="row wrap traces-filters">
        <QuickFilters query={query} onChange={onChange} />
        <span className="fill" />
        <Button icon={Scale} onPress={() => setParams({ compare: 1, box: undefined })}>
          Compare errors
        </Button>
      </div>
      {hasCharts && (
        <SpanCharts
          query={query}
          box={box}
          onSelect={(box) => setParams({ compare: 1, box: formatBox(box) })}
        />
      )}
      <Results search={search} limit={limit} box={box} isComparing={isComparing} />
      {isComparing && <SpanComparison {...{ query, condition, box, onChange }} />}
    </>
  );
}

interface ResultsProps {
  search: ApiQuery<SearchData>;
  limit: (typeof LIMITS)[number];
  box: HeatmapSelection | undefined;
  isComparing: boolean;
}

function Results({ search, limit, box, isComparing }: ResultsProps): ReactElement {
  const sort = useParam(SORT_PARAM);
  const isSlowestFirst = sort === SLOWEST_FIRST;
  const count = search.response?.data.traces.length ?? 0;
  // While more traces are loading, the response still has the previous limit.
  const isTruncated = search.isLoading
    ? LIMITS.some((other) => Number(other) === count)
    : count === Number(limit);
  const nextLimit = LIMITS[LIMITS.indexOf(limit) + 1];
  const timeZone = useTimeZone();
  const notes = [
    count > 0 &&
      (isTruncated
        ? `The ${isSlowestFirst ? "slowest" : "newest"} ${formatCount(count)}`
        : pluralize(count, "trace")),
    box && describeBox(box, timeZone),
    isTruncated && sort && !isSlowestFirst && "This sorting orders only the loaded traces",
  ];
  const actions = (
    <>
      {box && !isComparing && (
        <Button variant="quiet" icon={Scale} onPress={() => setParams({ compare: 1 })}>
          Compare
        </Button>
      )}
      {box && (
        <Button variant="quiet" icon={X} onPress={() => setParams({ box: undefined, compare: undefined })}>
          Clear selection
        </Button>
      )}
      {isTruncated && nextLimit && (
        <Button variant="quiet" onPress={() => setParams({ limit: nextLimit }, { replace: true })}>
          Load more
        </Button>
      )}
    </>
  );
  return (
    <QueryPanel
      title={box ? "Selected traces" : isComparing ? "Traces with failed spans" : "Traces"}
      note={notes.filter(Boolean).join(" · ")}
      actions={actions}
      query={search}
      className={search.error ? "" : "fill"}
      isFlush
    >
      {({ traces }) =>
        traces.length > 0 ? (
          <TraceTable traces={traces} />
        ) : (
          <NoResults title="No traces found">
            {box
              ? "The selected box contains no spans."
              : `No ${isComparing ? "failed " : ""}span matches the query in this time range.`}
          </NoResults>
        )
      }
    </QueryPanel>
  );
}

function describeBox({ lower, upper, startMs, endMs }: HeatmapSelection, timeZone: string): string {
  const period = `${formatClock(startMs, timeZone)} and ${formatClock(endMs, timeZone)}`;
  return `Spans of ${formatSeconds(lower)} to ${formatSeconds(upper)} between ${period}`;
}
