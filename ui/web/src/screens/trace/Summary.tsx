// The totals of a trace, and the findings of its analysis.

import { CircleAlert, Timer, TriangleAlert } from "lucide-react";
import { type ReactElement, useMemo } from "react";
import type { TraceAnalysis } from "../../api/generated";
import { CopyButton } from "../../components/Button";
import { Link } from "../../components/Link";
import { Badge, ServiceName } from "../../components/status";
import { pluralize } from "../../lib/format";
import { formatDateTime, nanosToMs } from "../../lib/time";
import { useTimeZone } from "../../state/timeRange";
import { currentHref } from "../../state/url";
import { formatNanos } from "./analysis";
import { listFindingsWithHop } from "./hops";
import type { Trace } from "./trace";

const FINDING_ICONS = { error: CircleAlert, warning: TriangleAlert, neutral: Timer };

function count({ spans }: Trace): { spans: number; services: number; errors: number } {
  const received = spans.filter(({ otlp }) => otlp);
  return {
    spans: received.length,
    services: new Set(received.map(({ service }) => service)).size,
    errors: received.filter(({ isFailed }) => isFailed).length,
  };
}

export function TraceFacts({ trace }: { trace: Trace }): ReactElement {
  const { spans, services, errors } = useMemo(() => count(trace), [trace]);
  const timeZone = useTimeZone();
  return (
    <>
      {errors > 0 && (
        <Badge tone="error" icon={CircleAlert}>
          {pluralize(errors, "error")}
        </Badge>
      )}
      <ul className="trace-facts">
        <li>
          <strong>{formatNanos(trace.durationNs)}</strong>
        </li>
        <li>{pluralize(spans, "span")}</li>
        <li>{pluralize(services, "service")}</li>
        <li>{formatDateTime(nanosToMs(trace.startUnixNanos), timeZone, true)}</li>
      </ul>
      <span className="row">
        <code className="secondary truncate">{trace.id}</code>
        <CopyButton label="Copy trace ID" getText={() => trace.id} isIconOnly />
      </span>
    </>
  );
}

interface FindingsProps {
  trace: Trace;
  analysis: TraceAnalysis;
  selectedKey: string | undefined;
  onOpen(): void;
}

export function Findings(props: FindingsProps): ReactElement {
  const findings = useMemo(
    () => listFindingsWithHop(props.trace, props.analysis),
    [props.trace, props.analysis],
  );
  return (
    <ul className="trace-findings" aria-label="Findings">
      {findings.map(({ title, tone, span, detail }) => {
        const Icon = FINDING_ICONS[tone];
        return (
          <li key={title} className={`tone-${tone}`}>
            <Link
              href={() => currentHref({ span: span.span_id, search: "", zoom: "" })}
              onClick={props.onOpen}
              aria-current={span.span_id === props.selectedKey || undefined}
            >
              <span className="row">
                <span className="trace-finding-title row">
                  <Icon />
                  {title}
                </span>
                {span.service && <ServiceName name={span.service} />}
                <strong className="truncate">{span.name}</strong>
              </span>
              <span className="secondary truncate" title={detail}>
                {detail}
              </span>
            </Link>
          </li>
        );
      })}
    </ul>
  );
}
