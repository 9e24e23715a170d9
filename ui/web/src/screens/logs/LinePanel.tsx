// The side panel for one line. The `line` parameter of the URL is the line's cursor.

import { ChartNoAxesGantt, Link2, Network } from "lucide-react";
import type { ReactElement } from "react";
import type { ApiRequest } from "../../api/client";
import { logsRequest, useLogPage } from "../../api/logExport";
import { type LogRecord, summarizeLog } from "../../api/logs";
import { CopyButton } from "../../components/Button";
import { SegmentedControl } from "../../components/inputs";
import { Link } from "../../components/Link";
import { LogLevelLabel } from "../../components/LogLevel";
import { QueryResult } from "../../components/Panel";
import { PropertyList } from "../../components/PropertyList";
import { Section } from "../../components/Section";
import { SidePanel } from "../../components/SidePanel";
import { EmptyState, ServiceName } from "../../components/status";
import { clip, formatCount } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { relatedHref } from "../../related/relatedLink";
import { traceHref } from "../../state/links";
import { useTenant } from "../../state/session";
import { rangeParams, useTimeRange, useTimeZone } from "../../state/timeRange";
import { currentHref, setParams, useChoiceParam } from "../../state/url";
import { SurroundingLines } from "./SurroundingLines";
import { showFilter } from "./viewState";

/** Laying out more text would block the page. */
const MAX_SHOWN_LENGTH = 50_000;
/** Longer metadata, such as a stack trace, identifies no resource and does not fit into a URL. */
const MAX_RELATED_LENGTH = 128;
const PERMALINK_MARGIN_MS = 60_000;
const TABS = [
  { value: "details", label: "Details" },
  { value: "context", label: "Surrounding lines" },
] as const;
const FIELD_GROUPS = [
  ["parsed", "Fields of the line"],
  ["metadata", "Metadata"],
  ["stream", "Stream labels"],
] as const;

/**
 * Returns a request for the line with a cursor, which consists of a timestamp, a stream and an ordinal. A backward
 * export starts before its cursor, so the request names the next ordinal.
 */
function lineRequest(query: string, cursor: string): ApiRequest {
  const [start, stream, ordinal] = cursor.split("_");
  return logsRequest(query, 1, { start, cursor: `${start}_${stream}_${Number(ordinal) + 1}` });
}

interface LinePanelProps {
  query: string;
  cursor: string;
  /** The line that the user opened last. Any other line is loaded. */
  opened: LogRecord | undefined;
}

export function LinePanel({ query, cursor, opened }: LinePanelProps): ReactElement {
  const known = opened?.cursor === cursor ? opened : undefined;
  const isValid = /^\d+_[\da-f]+_\d+$/.test(cursor);
  const lookup = useLogPage(known || !isValid ? undefined : lineRequest(query, cursor));
  const record = known ?? lookup.response?.data.records.find((found) => found.cursor === cursor);
  const notFound = !lookup.isLoading && (
    <EmptyState title="Line not found">It has expired, was deleted, or does not match the query.</EmptyState>
  );
  return (
    <SidePanel
      label="Log line"
      keepsFocus
      isDocked
      actions={record && <LineActions record={record} />}
      onClose={() => setParams({ line: undefined, line_tab: undefined })}
    >
      {record && <LineContent query={query} record={record} />}
      {!record && (isValid ? <QueryResult query={lookup}>{() => notFound}</QueryResult> : notFound)}
    </SidePanel>
  );
}

function LineActions({ record }: { record: LogRecord }): ReactElement {
  const [tenant, range] = [useTenant(), useTimeRange()];
  const { timeMs, traceId, spanId } = summarizeLog(record);
  const metadata = Object.entries(record.metadata ?? {}).filter(
    ([, value]) => value.length <= MAX_RELATED_LENGTH,
  );
  const ids = traceId && { trace_id: traceId, ...(spanId && { span_id: spanId }) };
  const log = { ...Object.fromEntries(metadata), ...record.labels, ...ids };
  function permalink(): string {
    // A line of the live tail is newer than the selected range.
    const isInRange = timeMs >= range.startMs && timeMs < range.endMs;
    const shown = isInRange ? range : { startMs: timeMs - PERMALINK_MARGIN_MS, endMs: timeMs + 1 };
    return new URL(currentHref({ tenant, live: undefined, ...rangeParams(shown) }), location.href).href;
  }
  return (
    <>
      {traceId && (
        <Link className="button default" href={() => traceHref(traceId, spanId)}>
          <ChartNoAxesGantt />
          Open trace
        </Link>
      )}
      <Link className="button default" href={() => relatedHref({ log, timeMs })}>
        <Network />
        Related
      </Link>
      <CopyButton label="Copy link to this line" icon={Link2} isIconOnly getText={permalink} />
    </>
  );
}

function LineContent({ query, record }: { query: string; record: LogRecord }): ReactElement {
  const timeZone = useTimeZone();
  const tab = useChoiceParam("line_tab", ["details", "context"]);
  const { timeMs, level, service } = summarizeLog(record);
  return (
    <>
      <div className="row wrap logs-line-header">
        <LogLevelLabel level={level} />
        <ServiceName name={service} />
        <span className="logs-line-time secondary mono" title={record.timestamp}>
          {formatDateTime(timeMs, timeZone, true)}
        </span>
        <SegmentedControl
          label="Line view"
          options={TABS}
          value={tab}
          onChange={(value) =>
            setParams({ line_tab: value === "details" ? undefined : value }, { replace: true })
          }
        />
      </div>
      {tab === "context" ? (
        <SurroundingLines key={record.cursor} record={record} />
      ) : (
        <LineDetails query={query} record={record} />
      )}
    </>
  );
}

function LineDetails({ query, record }: { query: string; record: LogRecord }): ReactElement {
  const { line } = record;
  const { fields } = summarizeLog(record);
  function filter(name: string, _value: string, isExcluded: boolean): void {
    const field = fields.get(name);
    if (field)
      showFilter(query, { ...field, parsers: field.parser ? [field.parser] : [] }, field.value, isExcluded);
  }
  const textActions = (
    <>
      {line.length > MAX_SHOWN_LENGTH && (
        <span className="secondary">
          First {formatCount(MAX_SHOWN_LENGTH)} of {formatCount(line.length)} characters
        </span>
      )}
      <CopyButton label="Copy the whole line" isIconOnly isSmall getText={() => line} />
    </>
  );
  return (
    <div className="stack logs-details">
      <Section title="Text" actions={textActions}>
        {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll the text. */}
        <pre className="code-block logs-text" tabIndex={0}>
          {clip(line, MAX_SHOWN_LENGTH)}
        </pre>
      </Section>
      {FIELD_GROUPS.map(([source, title]) => {
        const members = [...fields.values()].filter((field) => field.source === source);
        return (
          members.length > 0 && (
            <Section key={source} title={title}>
              <PropertyList properties={members.map(({ name, value }) => [name, value])} onFilter={filter} />
            </Section>
          )
        );
      })}
    </div>
  );
}
