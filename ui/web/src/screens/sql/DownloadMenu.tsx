// Downloads the whole result of a query in a format that the server writes.

import { Download } from "lucide-react";
import type { ReactElement } from "react";
import type { ApiRequest } from "../../api/client";
import { Button } from "../../components/Button";
import { ActionMenu } from "../../components/Overlay";
import { useDownload } from "../../components/useDownload";

const FORMATS = { csv: "CSV", parquet: "Parquet" };

export function DownloadMenu({ request }: { request: ApiRequest }): ReactElement {
  const [download, dialog] = useDownload();
  return (
    <>
      <ActionMenu
        trigger={<Button icon={Download}>Download</Button>}
        actions={Object.entries(FORMATS).map(([format, label]) => ({
          label,
          run: () =>
            download(
              { ...request, params: { ...request.params, limit: undefined, format } },
              `result.${format}`,
            ),
        }))}
      />
      {dialog}
    </>
  );
}
