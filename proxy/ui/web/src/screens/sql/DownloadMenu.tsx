// Downloads the whole result of a query in a format that the server writes.

import { Download } from "lucide-react";
import { type ReactElement, useEffect, useState } from "react";
import { type ApiRequest, type RequestOptions, sendRequest } from "../../api/client";
import { Button } from "../../components/Button";
import { ActionMenu, ModalDialog } from "../../components/Overlay";
import { Notice } from "../../components/status";
import { downloadFile } from "../../lib/browser";
import { capitalize } from "../../lib/format";
import { useTenant } from "../../state/session";

const FORMATS = { csv: "CSV", parquet: "Parquet" };

interface DownloadJob {
  request: ApiRequest;
  format: string;
  error?: string;
}

async function download({ request, format }: DownloadJob, options: RequestOptions): Promise<void> {
  // A file cannot show a warning, so missing shards must fail the download.
  const params = { ...request.params, limit: undefined, format, partial_response: "false" };
  const response = await sendRequest({ ...request, params }, options);
  const contents = await response.blob().catch(() => {
    throw new Error("The download was interrupted. The query may have exceeded a limit or its timeout.");
  });
  downloadFile(`result.${format}`, contents);
}

export function DownloadMenu({ request }: { request: ApiRequest }): ReactElement {
  const tenant = useTenant();
  const [job, setJob] = useState<DownloadJob>();
  useEffect(() => {
    if (!job || job.error !== undefined) return;
    const controller = new AbortController();
    download(job, { tenant, signal: controller.signal }).then(
      () => setJob(undefined),
      (error: Error) => controller.signal.aborted || setJob({ ...job, error: error.message }),
    );
    return () => controller.abort();
  }, [job, tenant]);
  return (
    <>
      <ActionMenu
        trigger={<Button icon={Download}>Download</Button>}
        actions={Object.entries(FORMATS).map(([format, label]) => ({
          label,
          run: () => setJob({ request, format }),
        }))}
      />
      {job && (
        <ModalDialog title="Download" onClose={() => setJob(undefined)}>
          {job.error === undefined ? (
            <Notice>Running the query. Close this dialog to cancel.</Notice>
          ) : (
            <Notice tone="error">{capitalize(job.error)}</Notice>
          )}
        </ModalDialog>
      )}
    </>
  );
}
