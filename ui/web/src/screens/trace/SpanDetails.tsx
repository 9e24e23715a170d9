// The status, times, source links, events, attributes and links of a span.

import type { ReactElement, ReactNode } from "react";
import type { SourceLink, TraceAnalysis } from "../../api/generated";
import {
  findAttribute,
  formatOtlpValue,
  type OtlpAttribute,
  type OtlpEvent,
  type OtlpSpan,
  spanStatus,
  toScalar,
} from "../../api/otlp";
import { CopyButton } from "../../components/Button";
import { ExternalLink, Link } from "../../components/Link";
import { PropertyList } from "../../components/PropertyList";
import { Section } from "../../components/Section";
import { Notice } from "../../components/status";
import { clip, formatCount, formatPercent } from "../../lib/format";
import { clamp } from "../../lib/numbers";
import { formatDateTime, nanosToMs, type TimeRange } from "../../lib/time";
import { addSpanFilter } from "../../query/filters";
import { serviceHref, traceHref } from "../../state/links";
import { rangeParams, useTimeZone } from "../../state/timeRange";
import { openHref, screenHref } from "../../state/url";
import { formatNanos, listFailedSpans } from "./analysis";
import { describePoint, findNextHop } from "./hops";
import { SpanProfile } from "./SpanProfile";
import { durationNs, type Span, type Trace } from "./trace";
import { rangeAround } from "./useTraceLogs";

const MAX_TEXT_LENGTH = 20_000;
const MAX_MESSAGE_LENGTH = 1000;
const MAX_LIST_ITEMS = 128;
/** A filter searches this long before and after the trace. */
const SEARCH_MARGIN_MS = 30 * 60_000;

interface SpanDetailsProps {
  span: Span;
  trace: Trace;
  analysis: TraceAnalysis | undefined;
}

export function SpanDetails({ span, trace, analysis }: SpanDetailsProps): ReactElement {
  const { otlp } = span;
  if (!otlp) {
    return (
      <>
        <Notice tone="warning">
          Other spans descend from this span, but it was not received. It may still be running, or its service
          may have dropped it. Its times and position are estimated from its children.
        </Notice>
        <PropertyList properties={[["Span ID", span.id]]} />
      </>
    );
  }
  const range = rangeAround(trace, SEARCH_MARGIN_MS);
  const failure = analysis && listFailedSpans(analysis).find(({ span_id }) => span_id === span.id);
  const eventTimeNs = (event: OtlpEvent): number =>
    Number(BigInt(event.timeUnixNano) - trace.startUnixNanos) + span.shiftNs;
  return (
    <>
      {span.isFailed && (
        <Notice tone="error">{clip(otlp.status?.message || "The span failed.", MAX_MESSAGE_LENGTH)}</Notice>
      )}
      <SpanOverview span={span} otlp={otlp} trace={trace} />
      <SpanProfile span={span} trace={trace} />
      <ListSection
        title="Source"
        items={failure?.source_links}
        render={(link) => <SourceLocation link={link} />}
      />
      <Attributes title="Attributes" scope="span" attributes={otlp.attributes} range={range} />
      <ListSection
        title="Events"
        items={otlp.events}
        render={(event) => <SpanEvent event={event} timeNs={eventTimeNs(event)} range={range} />}
      />
      <ListSection
        title="Links"
        items={otlp.links}
        render={({ traceId, spanId, attributes }) => (
          <>
            <Link className="mono" href={() => traceHref(traceId, spanId)}>
              {traceId}
            </Link>
            <Attributes scope="link" attributes={attributes} range={range} />
          </>
        )}
      />
      <Attributes title="Resource" scope="resource" attributes={span.resource} range={range} />
    </>
  );
}

function SpanOverview({ span, otlp, trace }: { span: Span; otlp: OtlpSpan; trace: Trace }): ReactElement {
  const { service, resource, shiftNs } = span;
  const startMs = nanosToMs(trace.startUnixNanos + BigInt(span.startNs));
  const share = formatPercent(durationNs(span) / Math.max(1, trace.durationNs));
  const hop = findNextHop(span);
  const properties: [string, string][] = [
    ["Service", service],
    ["Captured at", span.observationPoint ?? ""],
    ["Next hop", hop ? `${formatNanos(hop.delayNs)} to ${describePoint(hop.to)}` : ""],
    ["Parent", span.inferredFrom ? `inferred from ${span.inferredFrom}` : ""],
    ["Duration", `${formatNanos(durationNs(span))} (${share} of the trace)`],
    ["Start", formatDateTime(startMs, useTimeZone(), true)],
    [
      "Clock skew",
      shiftNs ? `moved ${formatNanos(Math.abs(shiftNs))} ${shiftNs > 0 ? "later" : "earlier"}` : "",
    ],
    ["Kind", span.kind],
    ["Status", spanStatus(otlp)],
    ["Scope", span.scope],
    ["Span ID", span.id],
  ];
  const href = (): string =>
    serviceHref({ service, namespace: findAttribute(resource, "service.namespace") });
  return (
    <PropertyList
      properties={properties.filter(([, value]) => value)}
      renderValue={(name) => (name === "Service" ? <Link href={href}>{service}</Link> : undefined)}
    />
  );
}

function ListSection<T>(props: {
  title: string;
  items: readonly T[] | undefined;
  render(item: T): ReactNode;
}): ReactNode {
  const { title, items = [], render } = props;
  if (items.length === 0) return null;
  const note = items.length > MAX_LIST_ITEMS ? ` (${MAX_LIST_ITEMS} of ${formatCount(items.length)})` : "";
  return (
    <Section title={title + note}>
      {items.slice(0, MAX_LIST_ITEMS).map((item, index) => (
        <div key={index}>{render(item)}</div>
      ))}
    </Section>
  );
}

/** Shows text such as a stack trace. Long lines wrap between the parts of a name, and are indented. */
export function CodeBlock({ text }: { text: string }): ReactElement {
  return (
    <div className="trace-code">
      <pre>
        {clip(text.trimEnd(), MAX_TEXT_LENGTH)
          .split("\n")
          .map((line, index) => (
            <span key={index}>
              {line.split(/(?=[.(/])/).flatMap((part, position) => [part, <wbr key={position} />])}
              {"\n"}
            </span>
          ))}
      </pre>
      <CopyButton label="Copy text" getText={() => text} isIconOnly isSmall />
    </div>
  );
}

function SourceLocation({ link }: { link: SourceLink }): ReactElement {
  return (
    <code>
      <ExternalLink url={link.url}>{`${link.path}:${link.line}`}</ExternalLink>{" "}
      <span className="secondary">{link.function}</span>
    </code>
  );
}

function SpanEvent({
  event,
  timeNs,
  range,
}: {
  event: OtlpEvent;
  timeNs: number;
  range: TimeRange;
}): ReactElement {
  return (
    <>
      <div className="row">
        <span className="fill truncate">{event.name}</span>
        <span className="secondary numeric">at {formatNanos(timeNs)}</span>
      </div>
      <Attributes scope="event" attributes={event.attributes} range={range} />
    </>
  );
}

interface AttributesProps {
  /** Puts the list into a section. */
  title?: string;
  scope: "span" | "resource" | "event" | "link";
  attributes: readonly OtlpAttribute[] | undefined;
  /** The time range in which a filter searches. */
  range: TimeRange;
}

/** Lists attributes with buttons that search for traces with or without a value. */
function Attributes({ title, scope, attributes = [], range }: AttributesProps): ReactNode {
  if (attributes.length === 0) return null;
  const values = new Map(attributes.map(({ key, value }) => [key, value]));
  const keys = [...values.keys()].sort();
  const stackKeys = keys.filter((key) => key.endsWith(".stacktrace"));
  function search(key: string, _text: string, isExcluded: boolean): void {
    const filter = { attribute: `${scope}.${key}`, value: toScalar(values.get(key)) ?? "", isExcluded };
    const endMs = clamp(Date.now(), range.endMs - SEARCH_MARGIN_MS, range.endMs);
    openHref(screenHref("traces", { q: addSpanFilter("", filter), ...rangeParams({ ...range, endMs }) }));
  }
  const content = (
    <>
      <PropertyList
        properties={keys
          .filter((key) => !stackKeys.includes(key))
          .map((key) => [key, formatOtlpValue(values.get(key))])}
        onFilter={search}
        canFilter={(key) => toScalar(values.get(key)) !== undefined}
      />
      {stackKeys.map((key) => (
        <CodeBlock key={key} text={formatOtlpValue(values.get(key))} />
      ))}
    </>
  );
  return title ? <Section title={title}>{content}</Section> : content;
}
