// Ranks the attribute values that distinguish a selection of spans or log lines from a baseline.

import { Equal, Scale } from "lucide-react";
import type { ReactElement } from "react";
import type { CompareFinding, CompareReport } from "../api/generated";
import { filterWarnings, useApi } from "../api/useApi";
import { QueryResult, RequestMenu } from "../components/Panel";
import { FilterButtons } from "../components/PropertyList";
import { EmptyState, ShareBar, Swatch } from "../components/status";
import { clip, formatCount, formatPercent, pluralize } from "../lib/format";
import { formatClock, formatDateTime } from "../lib/time";
import { useTimeZone } from "../state/timeRange";
import type { Params } from "../state/url";
import { COMPARE_PATH, MIN_SELECTION_COUNT, typedConditions } from "./report";
import "./ComparePanel.css";

const MAX_FINDINGS = 10;
const MAX_VALUE_LENGTH = 200;

const SIDES = [
  { side: "selection", title: "Selection", color: "--series-1" },
  { side: "baseline", title: "Baseline", color: "--neutral-fill" },
] as const;

interface FilterHandlers {
  /** Includes or excludes a string value. */
  onFilter(attribute: string, value: string, isExcluded: boolean): void;
  /**
   * Adds a TraceQL condition or a LogQL label filter, such as `size >= 2 and size < 4`. Without it, numbers and
   * ranges have no buttons.
   */
  onCondition?(condition: string): void;
}

/** Shows the comparison for the parameters of `/api/v1/compare`. It is the content of a `SidePanel`. */
export function ComparePanel({ params, ...handlers }: FilterHandlers & { params: Params }): ReactElement {
  const query = useApi<CompareReport>({
    path: COMPARE_PATH,
    params: { limit: MAX_FINDINGS, ...params },
  });
  // `NoFindings` explains an empty side, which the server also reports as a warning.
  const result = filterWarnings(query, (text) => !text.startsWith("nothing to compare"));
  return (
    <QueryResult query={result} skeletonHeight={320}>
      {(report) => (
        <div className="stack">
          <Legend report={report} />
          <div className="row">
            <h3>More frequent in the selection</h3>
            <span className="fill secondary truncate">
              {report.findings.length === MAX_FINDINGS && `Top ${MAX_FINDINGS}`}
            </span>
            <RequestMenu query={query} />
          </div>
          {report.findings.length === 0 ? (
            <NoFindings report={report} />
          ) : (
            <ol className="compare-findings" aria-label="Differences">
              {report.findings.map((finding) => (
                <Finding key={finding.condition} finding={finding} report={report} {...handlers} />
              ))}
            </ol>
          )}
          {report.ignored_attributes.length > 0 && (
            <p className="secondary">
              Not compared, because they define the selection: {report.ignored_attributes.join(", ")}
            </p>
          )}
        </div>
      )}
    </QueryResult>
  );
}

function itemNoun({ language }: CompareReport): string {
  return language === "traceql" ? "span" : "line";
}

function Legend({ report }: { report: CompareReport }): ReactElement {
  const timeZone = useTimeZone();
  return (
    <ul className="stack compare-legend">
      {SIDES.map(({ side, title, color }) => {
        const { query, total, start, end } = report[side];
        const format = end - start < 86_400 ? formatClock : formatDateTime;
        return (
          <li key={side}>
            <div className="row wrap">
              <Swatch color={color} />
              <strong>{title}</strong>
              {pluralize(total, `${side === "baseline" ? "other " : ""}${itemNoun(report)}`)}
              <span className="fill secondary numeric">
                {format(start * 1000, timeZone)} to {format(end * 1000, timeZone)}
              </span>
            </div>
            <code className="secondary">{query}</code>
          </li>
        );
      })}
    </ul>
  );
}

function NoFindings({ report }: { report: CompareReport }): ReactElement {
  const noun = itemNoun(report);
  if (report.selection.total < MIN_SELECTION_COUNT) {
    return (
      <EmptyState icon={Scale} title="Too little data to compare">
        The selection needs at least {pluralize(MIN_SELECTION_COUNT, noun)}. Select more, or widen the time
        range.
      </EmptyState>
    );
  }
  if (report.baseline.total === 0) {
    return (
      <EmptyState icon={Scale} title="Nothing to compare with">
        The selection contains every {noun}. Select fewer, or remove a filter from the query.
      </EmptyState>
    );
  }
  return (
    <EmptyState icon={Equal} title="No significant differences">
      No value is significantly more frequent in the selection than in the baseline.
    </EmptyState>
  );
}

function Finding(props: FilterHandlers & { finding: CompareFinding; report: CompareReport }): ReactElement {
  const { finding, report, onFilter, onCondition } = props;
  const { attribute, value, together_with: companions } = finding;
  const conditions = typedConditions(report.language, finding.condition);
  const [operator, shownValue] = [conditions?.isRange ? " in " : "=", clip(value, MAX_VALUE_LENGTH) || '""'];
  function filter(isExcluded: boolean): void {
    if (conditions) onCondition?.(isExcluded ? conditions.exclude : conditions.include);
    else onFilter(attribute, value, isExcluded);
  }
  return (
    <li>
      <div className="compare-value">
        <code className="fill">
          {attribute}
          {operator}
          <strong>{shownValue}</strong>
        </code>
        {(!conditions || onCondition) && (
          <FilterButtons subject={attribute + operator + shownValue} onFilter={filter} />
        )}
      </div>
      {SIDES.map(({ side, color }) => {
        const count = finding[`${side}_count`];
        const share = count / report[side].total;
        return (
          <div key={side} className="compare-share secondary">
            <ShareBar share={share} color={color} />
            <span className="compare-percent numeric">{formatPercent(share)}</span> <span>of {side}</span>{" "}
            <span className="numeric">{formatCount(count)}</span>
          </div>
        );
      })}
      {companions.length > 0 && (
        <p className="secondary">
          Always with{" "}
          <code>
            {companions
              .map((other) => `${other.attribute}=${clip(other.value, MAX_VALUE_LENGTH)}`)
              .join(", ")}
          </code>
        </p>
      )}
    </li>
  );
}
