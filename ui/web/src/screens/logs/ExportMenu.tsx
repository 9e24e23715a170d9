// Downloads the newest lines that match the query.

import { Download } from "lucide-react";
import { type ReactElement, useEffect, useEffectEvent, useState } from "react";
import type { ApiResponse, RequestOptions } from "../../api/client";
import { fetchLogPage, type LogPage, logsRequest, nanosParams } from "../../api/logExport";
import { Button } from "../../components/Button";
import { ActionMenu, ModalDialog } from "../../components/Overlay";
import { Notice, type Tone } from "../../components/status";
import { downloadFile } from "../../lib/browser";
import { formatCount, pluralize } from "../../lib/format";
import type { TimeRange } from "../../lib/time";
import { useQueryScope } from "../../state/session";
import { useTimeRange } from "../../state/timeRange";
import { EXPORT_FORMATS, type ExportFormat } from "./exportFormats";
import { joinPages, MAX_LINES, nextPageCursor } from "./useLogPages";

const PAGE_LINES = 10_000;

interface ExportJob {
  query: string;
  range: TimeRange;
  format: ExportFormat;
}

interface ExportStatus {
  tone: Tone;
  text: string;
}

/** Returns the warnings about the downloaded file, after its line count, or an empty string if there are none. */
async function download(
  { query, range, format }: ExportJob,
  options: RequestOptions,
  report: (status: ExportStatus) => void,
): Promise<string> {
  const pages: ApiResponse<LogPage>[] = [];
  let [cursor, count]: [string | undefined, number] = [undefined, 0];
  do {
    report({
      tone: "neutral",
      text: `Loaded ${formatCount(count)} of at most ${formatCount(MAX_LINES)} lines…`,
    });
    const limit = Math.min(PAGE_LINES, MAX_LINES - count);
    const page = await fetchLogPage(logsRequest(query, limit, { ...nanosParams(range), cursor }), options);
    pages.push(page);
    count += page.data.records.length;
    cursor = nextPageCursor(pages);
  } while (cursor);
  const { data, warnings } = joinPages(pages);
  const rows = data.records.reverse().map((record) => `${format.formatRecord(record)}\n`);
  downloadFile(`logs.${format.extension}`, new Blob([format.header ?? "", ...rows]));
  if (!data.isComplete) warnings.push("Older lines are omitted. Use the export API to get all lines.");

  const summary = `Exported ${data.isComplete ? "" : "the newest "}${pluralize(count, "line")}.`;
  return warnings.length > 0 ? [summary, ...warnings].join("\n") : "";
}

export function ExportMenu({ query }: { query: string }): ReactElement {
  const range = useTimeRange();
  const [job, setJob] = useState<ExportJob>();
  return (
    <>
      <ActionMenu
        trigger={<Button icon={Download}>Export</Button>}
        actions={EXPORT_FORMATS.map((format) => ({
          label: format.label,
          run: () => setJob({ query, range, format }),
        }))}
      />
      {job && (
        <ModalDialog title="Export" onClose={() => setJob(undefined)}>
          <ExportProgress job={job} onDone={() => setJob(undefined)} />
        </ModalDialog>
      )}
    </>
  );
}

/** Runs a download while it is rendered. It calls `onDone` unless there is a warning or an error to read. */
function ExportProgress({ job, onDone }: { job: ExportJob; onDone(): void }): ReactElement {
  const scope = useQueryScope();
  const [status, setStatus] = useState<ExportStatus>();
  const finish = useEffectEvent((text: string) => (text ? setStatus({ tone: "warning", text }) : onDone()));
  useEffect(() => {
    const controller = new AbortController();
    download(job, { ...scope, signal: controller.signal }, setStatus).then(
      (warnings) => finish(warnings),
      (error: Error) => setStatus({ tone: "error", text: error.message }),
    );
    return () => controller.abort();
  }, [job, scope]);
  return <Notice tone={status?.tone}>{status?.text}</Notice>;
}
