// One row of the waterfall.

import { ChevronDown, ChevronRight, CircleAlert, Clock, Link2 } from "lucide-react";
import type { ReactElement } from "react";
import { summarizeLog } from "../../api/logs";
import { LogLevelLabel } from "../../components/LogLevel";
import { Swatch } from "../../components/status";
import { cssColor, serviceColor } from "../../lib/colors";
import { formatCount } from "../../lib/format";
import { formatNanos } from "./analysis";
import { describePoint, findNextHop, isSlowHop } from "./hops";
import type { LogRow, Row } from "./rows";
import { findNetworkGaps, mergeIntervals, overlaps, toPercent, toPosition } from "./timeline";
import { durationNs, type Interval, type Span } from "./trace";
import type { RowTree } from "./useRowTree";

export const ROW_HEIGHT = 22;
/** Deeper rows show their depth as a number instead, so that their names stay readable. */
export const MAX_INDENT_DEPTH = 10;
/** Marks that are closer than this part of the view are drawn as one, which bounds their number. */
const MERGE_RATIO = 1 / 400;
/** A network gap below this part of the view is too narrow for its pattern. */
const MIN_NETWORK_GAP_RATIO = 1 / 100;
/** The IDs in a log line repeat what the position of its row shows. */
const LOGGED_ID = /(trace|span)[_.]?id[=:] ?[\da-f]{16,32}(\.\d+\.\d+)?[ ,]*/gi;

interface WaterfallRowProps {
  row: Row;
  index: number;
  tree: RowTree;
  view: Interval;
  criticalPath: ReadonlyMap<Span, Interval[]>;
}

export function rowElementId(index: number): string {
  return `trace-row-${index}`;
}

export function WaterfallRow(props: WaterfallRowProps): ReactElement {
  const { row, index, tree } = props;
  const isExpanded = row.hasChildren ? tree.isExpanded(row) : undefined;
  const isContext = tree.matches && !tree.matches.has(row);
  const style = {
    height: ROW_HEIGHT,
    "--depth": Math.min(row.indent, MAX_INDENT_DEPTH),
    "--service": cssColor(serviceColor(row.span.service)),
  };
  return (
    <div
      id={rowElementId(index)}
      className={`trace-row ${row.type === "log" ? "" : "trace-columns"} ${isContext ? "trace-context" : ""}`}
      style={style}
      role="treeitem"
      tabIndex={-1}
      data-index={index}
      aria-level={row.depth + 1}
      aria-posinset={row.position}
      aria-setsize={row.siblingCount}
      aria-expanded={isExpanded}
      aria-selected={row === tree.selected}
    >
      {row.type === "log" ? (
        <LogLine row={row} />
      ) : (
        <>
          <SpanName row={row} isExpanded={isExpanded} />
          <SpanBar {...props} />
        </>
      )}
    </div>
  );
}

function LogLine({ row }: { row: LogRow }): ReactElement {
  const { level, message, details } = summarizeLog(row.record);
  return (
    <div className="trace-name trace-log">
      <span className="trace-chevron" />
      <LogLevelLabel level={level} />
      <code className="fill truncate">
        {message.replace(LOGGED_ID, "")} <span className="secondary">{details}</span>
      </code>
      <span className="secondary numeric">at {formatNanos(row.timeNs)}</span>
    </div>
  );
}

function SpanName({ row, isExpanded }: { row: Row; isExpanded: boolean | undefined }): ReactElement {
  const { service, name, otlp, isFailed, shiftNs, observationPoint, inferredFrom } = row.span;
  const Chevron = isExpanded ? ChevronDown : ChevronRight;
  return (
    <div className="trace-name" title={`${name}\n${service}`}>
      <span className="trace-chevron">{row.hasChildren && <Chevron />}</span>
      {row.indent > MAX_INDENT_DEPTH && (
        <span className="trace-count" title="Depth" aria-hidden>
          ↳{formatCount(row.indent)}
        </span>
      )}
      {otlp ? <Swatch color={serviceColor(service)} /> : <span className="trace-missing" />}
      {observationPoint && <span className="trace-count trace-point truncate">{observationPoint}</span>}
      <span className={`trace-operation truncate ${otlp ? "" : "text-warning"}`}>{name}</span>
      {row.type === "group" && <span className="trace-count">×{formatCount(row.members.length)}</span>}
      {isFailed && <CircleAlert className="text-error" role="img" aria-label="Failed" />}
      {inferredFrom && row.type === "span" && (
        <Link2 className="secondary" role="img" aria-label={`Parent inferred from ${inferredFrom}`}>
          <title>{`Parent inferred from ${inferredFrom}`}</title>
        </Link2>
      )}
      {shiftNs !== 0 && <Clock className="text-warning" role="img" aria-label="Clock corrected" />}
      <span
        className={`trace-service secondary ${row.parent?.span.service === service ? "" : "trace-new-service"}`}
      >
        <span className="truncate">{service}</span>
      </span>
    </div>
  );
}

function SpanBar({ row, view, criticalPath }: WaterfallRowProps): ReactElement {
  const { span } = row;
  const [spans, whole] = row.type === "group" ? [row.members, row.interval] : [[span], span];
  const critical = spans.flatMap((member) => criticalPath.get(member) ?? []);
  const isWide = (gap: Interval): boolean => durationNs(gap) >= durationNs(view) * MIN_NETWORK_GAP_RATIO;
  const gaps = row.type === "span" ? findNetworkGaps(span).filter(isWide) : [];
  const hop = gaps.some((gap) => overlaps(gap, view)) ? findNextHop(span) : undefined;
  const barClass = span.otlp ? `trace-bar ${span.isFailed ? "trace-failed" : ""}` : "trace-missing";
  const direction = whole.endNs < view.startNs ? "← " : whole.startNs > view.endNs ? "→ " : "";
  return (
    <div className="trace-track">
      <Marks className={barClass} intervals={spans} view={view} />
      <Marks className="trace-gap" intervals={gaps} view={view} />
      <Marks className="trace-critical" intervals={critical} view={view} />
      {hop && isSlowHop(hop, durationNs(view)) && (
        <span className="trace-hop" style={toPosition(span, view)}>
          <span className="text-warning truncate">
            {formatNanos(hop.delayNs)} to {describePoint(hop.to)}
          </span>
        </span>
      )}
      {/* The track has a margin on its right, so the label fits after any bar. */}
      <span className="trace-duration" style={{ left: `${toPercent(whole.endNs, view)}%` }}>
        {direction}
        {formatNanos(durationNs(whole))}
      </span>
    </div>
  );
}

function Marks(props: { className: string; intervals: readonly Interval[]; view: Interval }): ReactElement[] {
  const { className, intervals, view } = props;
  const visible = intervals.filter((interval) => overlaps(interval, view));
  return mergeIntervals(visible, durationNs(view) * MERGE_RATIO).map((interval) => (
    <span key={interval.startNs} className={className} style={toPosition(interval, view)} />
  ));
}
