// Downloads a file that the server writes, with a dialog that shows the progress or the error.

import { type ReactNode, useEffect, useState } from "react";
import { type ApiRequest, type RequestOptions, sendRequest } from "../api/client";
import { downloadFile } from "../lib/browser";
import { capitalize } from "../lib/format";
import { useQueryScope } from "../state/session";
import { ModalDialog } from "./Overlay";
import { Notice } from "./status";

interface DownloadJob {
  request: ApiRequest;
  fileName: string;
  error?: string;
}

async function download({ request, fileName }: DownloadJob, options: RequestOptions): Promise<void> {
  // A file cannot show a warning, so missing shards must fail the download.
  const params = { ...request.params, partial_response: "false" };
  const response = await sendRequest({ ...request, params }, options);
  const contents = await response.blob().catch(() => {
    throw new Error("The download was interrupted. The query may have exceeded a limit or its timeout.");
  });
  downloadFile(fileName, contents);
}

/** Returns a function that starts a download, and the dialog that the caller must render. */
export function useDownload(): [start: (request: ApiRequest, fileName: string) => void, dialog: ReactNode] {
  const scope = useQueryScope();
  const [job, setJob] = useState<DownloadJob>();
  useEffect(() => {
    if (!job || job.error !== undefined) return;
    const controller = new AbortController();
    download(job, { ...scope, signal: controller.signal }).then(
      () => setJob(undefined),
      (error: Error) => controller.signal.aborted || setJob({ ...job, error: error.message }),
    );
    return () => controller.abort();
  }, [job, scope]);
  const dialog = job && (
    <ModalDialog title="Download" onClose={() => setJob(undefined)}>
      {job.error === undefined ? (
        <Notice>Running the query. Close this dialog to cancel.</Notice>
      ) : (
        <Notice tone="error">{capitalize(job.error)}</Notice>
      )}
    </ModalDialog>
  );
  return [(request, fileName) => setJob({ request, fileName }), dialog];
}
