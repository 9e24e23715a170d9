// The pane beside the waterfall that describes the selected row.

import { Network, X } from "lucide-react";
import type { ReactElement } from "react";
import type { TraceAnalysis } from "../../api/generated";
import { summarizeLog } from "../../api/logs";
import { IconButton } from "../../components/Button";
import { Link } from "../../components/Link";
import { PropertyList } from "../../components/PropertyList";
import { Section } from "../../components/Section";
import { useShortcut } from "../../lib/browser";
import { clip, formatCount } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { relatedHref } from "../../related/relatedLink";
import { useTimeZone } from "../../state/timeRange";
import { currentHref, setParams, useParam } from "../../state/url";
import { formatNanos } from "./analysis";
import type { GroupRow, LogRow, Row } from "./rows";
import { CodeBlock, SpanDetails } from "./SpanDetails";
import { durationNs, type Trace } from "./trace";

const MAX_TITLE_LENGTH = 200;

interface RowDetailsProps {
  row: Row;
  trace: Trace;
  analysis: TraceAnalysis | undefined;
}

function close(): void {
  setParams({ details: "hidden" }, { replace: true });
}

export function RowDetails({ row, trace, analysis }: RowDetailsProps): ReactElement {
  const { span } = row;
  const isRelatedOpen = useParam("related") !== "";
  useShortcut("Escape", close, () => !isRelatedOpen);
  return (
    <aside className="panel trace-details" aria-label="Details">
      <header className="panel-header">
        <h2 className="fill">{row.type === "log" ? "Log line" : clip(span.name, MAX_TITLE_LENGTH)}</h2>
        {span.otlp && (
          <Link className="button default" href={() => relatedHref({ trace_id: trace.id, span_id: span.id })}>
            <Network />
            Related
          </Link>
        )}
        <IconButton icon={X} label="Close details" onPress={close} />
      </header>
      <div className="trace-details-body stack">
        {row.type === "span" && <SpanDetails span={span} trace={trace} analysis={analysis} />}
        {row.type === "group" && <GroupDetails row={row} />}
        {row.type === "log" && <LogDetails row={row} />}
      </div>
    </aside>
  );
}

function GroupDetails({ row: { span, members, interval } }: { row: GroupRow }): ReactElement {
  const totalNs = members.reduce((sum, member) => sum + durationNs(member), 0);
  const longest = members.reduce((a, b) => (durationNs(b) > durationNs(a) ? b : a));
  return (
    <PropertyList
      properties={[
        ["Service", span.service],
        ["Spans", formatCount(members.length)],
        ["First start to last end", formatNanos(durationNs(interval))],
        ["Sum of durations", formatNanos(totalNs)],
        ["Average", formatNanos(totalNs / members.length)],
        ["Longest", formatNanos(durationNs(longest))],
      ]}
      renderValue={(name, value) =>
        name === "Longest" ? <Link href={() => currentHref({ span: longest.key })}>{value}</Link> : undefined
      }
    />
  );
}

function LogDetails({ row: { record } }: { row: LogRow }): ReactElement {
  const { timeMs, fields } = summarizeLog(record);
  const timeZone = useTimeZone();
  return (
    <>
      <Section title={formatDateTime(timeMs, timeZone, true)}>
        <CodeBlock text={record.line} />
      </Section>
      <Section title="Fields">
        <PropertyList properties={[...fields.values()].map(({ name, value }) => [name, value])} />
      </Section>
    </>
  );
}
