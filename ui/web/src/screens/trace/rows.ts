// The rows of the waterfall: spans, groups of repeated spans, and log lines.

import { type LogRecord, summarizeLog } from "../../api/logs";
import { formatOtlpValue } from "../../api/otlp";
import { findNextHop } from "./hops";
import { durationNs, extent, type Interval, type Span, type Trace } from "./trace";

/** The number of siblings with the same service and name from which they are folded into one row. */
const MIN_GROUP_SIZE = 5;

/** `span` is the first member of a group, or the span that a log line belongs to. */
type RowContent = { key: string; span: Span } & (
  | { type: "span" }
  | { type: "group"; members: Span[]; interval: Interval }
  | { type: "log"; record: LogRecord; timeNs: number }
);

export type Row = RowContent & {
  parent: Row | undefined;
  depth: number;
  /** Like `depth`, but all captures of one request have the same indentation. */
  indent: number;
  /** The position among the parent's children, starting at 1. */
  position: number;
  siblingCount: number;
  hasChildren: boolean;
};

export type GroupRow = Extract<Row, { type: "group" }>;
export type LogRow = Extract<Row, { type: "log" }>;

/** Returns the time of a record as nanoseconds since the start of the trace. */
function logTimeNs({ timestamp }: LogRecord, trace: Trace): number {
  const [seconds, fraction = ""] = timestamp.replace("Z", "").split(".");
  const nanos = BigInt(Date.parse(`${seconds}Z`)) * 1_000_000n + BigInt(fraction.padEnd(9, "0"));
  return Number(nanos - trace.startUnixNanos);
}

/** Returns the shortest span of a service that was running at a time on the service's clock. */
function findRunningSpan(trace: Trace, service: string, timeNs: number): Span | undefined {
  let shortest: Span | undefined;
  for (const span of trace.spans) {
    const isRunning = span.startNs <= timeNs + span.shiftNs && timeNs + span.shiftNs <= span.endNs;
    if (isRunning && span.service === service && (!shortest || durationNs(span) < durationNs(shortest)))
      shortest = span;
  }
  return shortest;
}

/** Assigns each line to a span: by its span ID, or else by its service and time, or else to the main span. */
function assignLogs(trace: Trace, records: readonly LogRecord[]): Map<Span, RowContent[]> {
  const logs = new Map<Span, RowContent[]>();
  for (const record of records) {
    const { spanId = "", service } = summarizeLog(record);
    const timeNs = logTimeNs(record, trace);
    const span = trace.byKey.get(spanId) ?? findRunningSpan(trace, service, timeNs) ?? trace.mainSpan;
    if (!span) continue;
    const lines = logs.get(span) ?? [];
    const shiftNs = span.service === service ? span.shiftNs : 0;
    lines.push({
      type: "log",
      key: `${span.key}.log${lines.length}`,
      span,
      record,
      timeNs: timeNs + shiftNs,
    });
    logs.set(span, lines);
  }
  return logs;
}

/** Returns the spans that must not be folded: failed and missing spans, and their ancestors. */
function findNotableSpans({ spans }: Trace): Set<Span> {
  const notable = new Set<Span>();
  for (const span of spans.toReversed()) {
    if (span.isFailed || !span.otlp) notable.add(span);
    if (span.parent && notable.has(span)) notable.add(span.parent);
  }
  return notable;
}

function toSpanRow(span: Span): RowContent {
  return { type: "span", key: span.key, span };
}

/** Replaces repeated siblings with one group, at the position of the first. */
function foldSiblings(siblings: readonly Span[], notable: ReadonlySet<Span>): RowContent[] {
  if (siblings.length < MIN_GROUP_SIZE) return siblings.map(toSpanRow);
  const operation = ({ service, name, observationPoint = "" }: Span): string =>
    `${service}\n${name}\n${observationPoint}`;
  const groups = new Map<string, Span[]>();
  for (const span of siblings.filter((sibling) => !notable.has(sibling))) {
    const members = groups.get(operation(span)) ?? [];
    members.push(span);
    groups.set(operation(span), members);
  }
  return siblings.flatMap((span): RowContent | [] => {
    const members = groups.get(operation(span)) ?? [];
    if (notable.has(span) || members.length < MIN_GROUP_SIZE) return toSpanRow(span);
    return span === members[0]
      ? { type: "group", key: `${span.key}.group`, span, members, interval: extent(members) }
      : [];
  });
}

/** Returns all rows in display order, including those inside collapsed rows. */
export function buildRows(trace: Trace, records: readonly LogRecord[]): Row[] {
  const [logs, notable] = [assignLogs(trace, records), findNotableSpans(trace)];
  const [rows, pending]: [Row[], Row[]] = [[], []];
  function schedule(children: readonly RowContent[], parent?: Row): void {
    const [depth, siblingCount] = [parent ? parent.depth + 1 : 0, children.length];
    const isNextCapture =
      parent?.type === "span" &&
      parent.span.observationPoint &&
      findNextHop(parent.span)?.to.observationPoint;
    const indent = parent ? parent.indent + (isNextCapture ? 0 : 1) : 0;
    for (const [index, content] of [...children.entries()].reverse()) {
      pending.push(
        Object.assign(content, {
          parent,
          depth,
          indent,
          position: index + 1,
          siblingCount,
          hasChildren: false,
        }),
      );
    }
    if (parent) parent.hasChildren = siblingCount > 0;
  }
  schedule(foldSiblings(trace.roots, notable));
  for (let row = pending.pop(); row; row = pending.pop()) {
    rows.push(row);
    if (row.type === "group") schedule(row.members.map(toSpanRow), row);
    if (row.type === "span")
      schedule([...(logs.get(row.span) ?? []), ...foldSiblings(row.span.children, notable)], row);
  }
  return rows;
}

export function listAncestors(row: Row | undefined): Row[] {
  const ancestors: Row[] = [];
  for (let parent = row?.parent; parent; parent = parent.parent) ancestors.push(parent);
  return ancestors;
}

/** Returns the rows whose ancestors are all expanded. */
export function listVisibleRows(rows: readonly Row[], isExpanded: (row: Row) => boolean): Row[] {
  let maxDepth = Number.POSITIVE_INFINITY;
  return rows.filter((row) => {
    if (row.depth > maxDepth) return false;
    maxDepth = isExpanded(row) ? Number.POSITIVE_INFINITY : row.depth;
    return true;
  });
}

const searchTexts = new WeakMap<Span, string>();

function searchText(row: Row): string {
  if (row.type === "log") return row.record.line.toLowerCase();
  const { service, name, id, isFailed, otlp, observationPoint } = row.span;
  let text = searchTexts.get(row.span);
  if (text === undefined) {
    const attributes = [otlp, ...(otlp?.events ?? [])].flatMap((owner) => owner?.attributes ?? []);
    const pairs = attributes.map(({ key, value }) => `${key}=${formatOtlpValue(value)}`);
    text = [service, name, id, observationPoint, isFailed ? "error" : "", otlp?.status?.message, ...pairs]
      .join("\n")
      .toLowerCase();
    searchTexts.set(row.span, text);
  }
  return text;
}

/** Returns the spans and log lines that contain every word of `search`, and those rows with their ancestors. */
export function searchRows(rows: readonly Row[], search: string): { matches: Set<Row>; rows: Row[] } {
  const words = search.toLowerCase().split(/\s+/);
  const matches = new Set(
    rows.filter((row) => row.type !== "group" && words.every((word) => searchText(row).includes(word))),
  );
  const kept = new Set(matches);
  // The iteration also visits the parents that it adds.
  for (const { parent } of kept) if (parent) kept.add(parent);
  return { matches, rows: rows.filter((row) => kept.has(row)) };
}
