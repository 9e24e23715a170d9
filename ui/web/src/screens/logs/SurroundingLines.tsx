// The lines before and after a line in its stream, regardless of the query's filters.

import type { ReactElement } from "react";
import { logsRequest, useLogPage } from "../../api/logExport";
import { type LogRecord, summarizeLog } from "../../api/logs";
import { Button } from "../../components/Button";
import { LogLevelLabel } from "../../components/LogLevel";
import { QueryResult } from "../../components/Panel";
import { formatClock, msToNanos } from "../../lib/time";
import { useTimeZone } from "../../state/timeRange";
import { setParams, useChoiceParam } from "../../state/url";
import { LogMessage } from "./LogTable";
import { recordStreamQuery } from "./logQueries";

/** The choices for the number of lines on each side. */
const LINE_COUNTS = ["10", "50", "200"] as const;
const SEARCH_WINDOW_MS = 86_400_000;
const MAX_SIMULTANEOUS_LINES = 10_000;

/**
 * A cursor numbers the lines with the same timestamp that match the query. The line therefore has to be found again
 * among the unfiltered lines of its stream.
 */
export function SurroundingLines({ record }: { record: LogRecord }): ReactElement {
  const [start = "0", stream, ordinal] = record.cursor.split("_");
  const params = { start, end: String(BigInt(start) + 1n), direction: "forward" };
  const simultaneous = useLogPage(logsRequest(recordStreamQuery(record), MAX_SIMULTANEOUS_LINES, params));
  return (
    <QueryResult query={simultaneous}>
      {({ records }) => {
        const candidates = records
          .filter(({ cursor }) => cursor.includes(`_${stream}_`))
          .slice(Number(ordinal));
        // The text differs if the query rewrites it.
        return (
          <LineContext
            record={candidates.find(({ line }) => line === record.line) ?? candidates[0] ?? record}
          />
        );
      }}
    </QueryResult>
  );
}

function reveal(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: "nearest" });
}

function LineContext({ record }: { record: LogRecord }): ReactElement {
  const timeZone = useTimeZone();
  const count = useChoiceParam("context", LINE_COUNTS);
  const nextCount = LINE_COUNTS[LINE_COUNTS.indexOf(count) + 1];
  const [query, { cursor }, { timeMs }] = [recordStreamQuery(record), record, summarizeLog(record)];
  const [start, end] = [Math.max(0, timeMs - SEARCH_WINDOW_MS), timeMs + SEARCH_WINDOW_MS].map(msToNanos);
  const older = useLogPage(logsRequest(query, Number(count), { cursor, start }));
  const newer = useLogPage(logsRequest(query, Number(count), { cursor, end, direction: "forward" }));
  const newerPage = newer.response?.data;
  return (
    <QueryResult
      query={{ ...older, isLoading: older.isLoading || newer.isLoading }}
      supportingQueries={[newer]}
    >
      {(olderPage) => (
        <div className="section">
          <div className="row">
            <span className="fill secondary">All lines of this stream, newest first</span>
            {nextCount && (olderPage.nextCursor || newerPage?.nextCursor) && (
              <Button onPress={() => setParams({ context: nextCount }, { replace: true })}>
                Show {nextCount} on each side
              </Button>
            )}
          </div>
          {/* The key reveals the line again when more lines appear above it. */}
          <ol key={newerPage?.records.length} className="logs-context mono" aria-label="Surrounding lines">
            {[...(newerPage?.records.toReversed() ?? []), record, ...olderPage.records].map((line) => (
              <li key={line.cursor} ref={line === record ? reveal : undefined} aria-current={line === record}>
                <span className="secondary">{formatClock(summarizeLog(line).timeMs, timeZone, true)}</span>
                <LogLevelLabel level={summarizeLog(line).level} />
                <LogMessage record={line} />
              </li>
            ))}
          </ol>
        </div>
      )}
    </QueryResult>
  );
}
