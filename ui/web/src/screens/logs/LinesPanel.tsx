// The lines that match the query in the selected time range.

import type { ReactElement, ReactNode } from "react";
import type { LogRecord } from "../../api/logs";
import { QueryPanel } from "../../components/Panel";
import { NoResults, Notice } from "../../components/status";
import { pluralize } from "../../lib/format";
import { ALL_STREAMS } from "../../query/logFilters";
import { ExportMenu } from "./ExportMenu";
import { LogTable, LogTableOptions } from "./LogTable";
import { useLogPages } from "./useLogPages";

interface LinesPanelProps {
  query: string;
  viewSwitch: ReactNode;
  onOpen(record: LogRecord): void;
}

export function LinesPanel({ query, viewSwitch, onOpen }: LinesPanelProps): ReactElement {
  const pages = useLogPages(query);
  const loaded = pages.response?.data;
  const count = pluralize(loaded?.records.length ?? 0, "line");
  const partialNote = `Newest ${count}${pages.hasNextPage ? ", scroll for more" : ""}`;
  const actions = (
    <>
      <LogTableOptions query={query} />
      <ExportMenu query={query} />
      {viewSwitch}
    </>
  );
  return (
    <QueryPanel
      title="Lines"
      className="fill logs-lines"
      isFlush
      note={loaded && (loaded.isComplete ? count : partialNote)}
      actions={actions}
      query={pages}
      skeletonHeight={440}
    >
      {({ records, isComplete }) =>
        records.length === 0 ? (
          <NoResults title="No log lines">
            {query === ALL_STREAMS
              ? "This tenant has no logs in the selected time range."
              : "No line matches the query in the selected time range."}
          </NoResults>
        ) : (
          <>
            {/* Another result starts at its top, or at the open line. */}
            <LogTable
              key={records[0]?.cursor}
              records={records}
              onOpen={onOpen}
              onEndReached={pages.loadNextPage}
              startsAtSelection
            />
            {!isComplete && !pages.hasNextPage && !pages.isLoading && (
              <Notice>
                The table is full at {count}. To see older lines, narrow the query or the time range.
              </Notice>
            )}
          </>
        )
      }
    </QueryPanel>
  );
}
