// The side panel that compares selected spans with the other spans of one operation. Across operations, the
// attributes of the services and libraries that fail most would outrank the cause.

import type { ReactElement } from "react";
import { type ApiRequest, type ApiResponse, fetchApi, type RequestOptions } from "../../api/client";
import type { CompareReport } from "../../api/generated";
import { formatOtlpValue, type OtlpAttribute } from "../../api/otlp";
import { secondsParams } from "../../api/series";
import { useApi } from "../../api/useApi";
import type { HeatmapSelection } from "../../charts/Heatmap";
import { ComparePanel } from "../../compare/ComparePanel";
import { COMPARE_PATH, MIN_SELECTION_COUNT } from "../../compare/report";
import { Select } from "../../components/inputs";
import { QueryResult } from "../../components/Panel";
import { SidePanel } from "../../components/SidePanel";
import { formatCount } from "../../lib/format";
import { addSpanCondition, addSpanFilter } from "../../query/filters";
import { useTimeRange } from "../../state/timeRange";
import { type Params, setParams, useParam } from "../../state/url";
import { appendStage, comparisonQueries, selectSpans, setQuickFilter } from "./spanQuery";

const OPERATION_ATTRIBUTES = ["resource.service.name", "name", "kind"];
const MAX_OPERATIONS = 30;
/** The number of operations that are compared to find the default. */
const MAX_CANDIDATES = 8;
const ALL_SPANS = "{}";

interface Operation {
  /** A span filter for the service, the name and the kind. */
  filter: string;
  label: string;
  /** The number of selected spans. */
  count: number;
  /** The number of selected spans that the operation's first finding explains. */
  explained: number;
}

interface OperationCounts {
  series?: { labels?: OtlpAttribute[]; value?: number }[];
}

function toOperation(labels: readonly OtlpAttribute[], count: number): Operation {
  const values = new Map(labels.map(({ key, value }) => [key, formatOtlpValue(value)]));
  const filter = [...values].reduce(
    (query, [attribute, value]) => addSpanFilter(query, { attribute, value, isExcluded: false }),
    ALL_SPANS,
  );

  const [service, name, kind] = OPERATION_ATTRIBUTES.map((attribute) => values.get(attribute) ?? "");
  return { filter, label: `${service} · ${name} · ${kind} (${formatCount(count)})`, count, explained: 0 };
}

/** Restricts both sides of a comparison to the spans that match a filter. */
function restrict(params: Params, filter: string): Params {
  return { ...params, baseline: addSpanCondition(String(params.baseline), filter.slice(1, -1)) };
}

/**
 * Loads the operations of the selected spans, those with the best explanation first. The count alone would prefer
 * callers that only pass an error on, and operations that fail at random.
 */
async function loadOperations(
  request: ApiRequest,
  comparison: Params,
  options: RequestOptions,
): Promise<ApiResponse<Operation[]>> {
  const response = await fetchApi<OperationCounts>(request, options);
  const operations = (response.data.series ?? [])
    .map(({ labels = [], value = 0 }) => toOperation(labels, value))
    .sort((a, b) => b.count - a.count);

  async function explain(operation: Operation): Promise<void> {
    const params = { ...restrict(comparison, operation.filter), limit: 1 };
    const { data } = await fetchApi<CompareReport>({ path: COMPARE_PATH, params }, options);
    operation.explained = (data.findings[0]?.score ?? 0) * operation.count;
  }

  // A failure only affects the order, and the panel reports it if the user selects that operation.
  const candidates = operations.filter(({ count }) => count >= MIN_SELECTION_COUNT).slice(0, MAX_CANDIDATES);
  if (candidates.length > 1) await Promise.allSettled(candidates.map(explain));

  return { ...response, data: operations.sort((a, b) => b.explained - a.explained) };
}

interface SpanComparisonProps {
  query: string;
  /** The condition that selects spans of the query. */
  condition: string;
  box: HeatmapSelection | undefined;
  onChange(query: string): void;
}

/** The parameter `operation` has the filter of the compared operation. */
export function SpanComparison({ query, condition, box, onChange }: SpanComparisonProps): ReactElement {
  const range = useTimeRange();
  const period = secondsParams(box ?? range);
  const comparison = {
    signal: "traces",
    // With only errors in the baseline, nothing would be left to compare failed spans with.
    ...comparisonQueries(box ? query : setQuickFilter(query, "errors"), condition),
    ...period,
    baseline_start: range.startMs / 1000,
    baseline_end: range.endMs / 1000,
  };

  const countStage = `count_over_time() by(${OPERATION_ATTRIBUTES.join(", ")}) | topk(${MAX_OPERATIONS})`;
  const q = appendStage(selectSpans(query, condition), countStage, "extrapolate=false");
  const lookup = useApi<Operation[]>(
    { path: "/tempo/api/metrics/query", params: { q, ...period } },
    (request, options) => loadOperations(request, comparison, options),
  );

  const operations = lookup.response?.data ?? [];
  const options = [
    ...operations.map(({ filter, label }) => ({ value: filter, label })),
    { value: ALL_SPANS, label: "All operations" },
  ];
  const wanted = useParam("operation");
  const filter = options.find(({ value }) => value === wanted)?.value ?? operations[0]?.filter ?? ALL_SPANS;

  return (
    <SidePanel
      label="Compare"
      title={box ? "Compare the selected spans" : "Compare failed spans"}
      onClose={() => setParams({ compare: undefined, operation: undefined })}
    >
      <QueryResult query={lookup}>
        {() => (
          <div className="row">
            <span className="secondary">Within</span>
            <Select
              label="Compared operation"
              options={options}
              value={filter}
              onChange={(operation) => setParams({ operation }, { replace: true })}
            />
          </div>
        )}
      </QueryResult>
      {(lookup.response || lookup.error) && (
        <ComparePanel
          params={restrict(comparison, filter)}
          onFilter={(attribute, value, isExcluded) =>
            onChange(addSpanFilter(query, { attribute, value, isExcluded }))
          }
          onCondition={(added) => onChange(addSpanCondition(query, added))}
        />
      )}
    </SidePanel>
  );
}
