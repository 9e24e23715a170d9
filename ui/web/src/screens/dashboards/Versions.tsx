// The previous versions of a dashboard.

import type { ReactElement } from "react";
import { useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { ModalDialog } from "../../components/Overlay";
import { QueryResult } from "../../components/Panel";
import { formatDateTime } from "../../lib/time";
import { useTimeZone } from "../../state/timeRange";
import { currentHref, openHref } from "../../state/url";
import { type DashboardVersion, dashboardHref, dashboardRequest } from "./api";
import type { DashboardJson } from "./model/schema";
import { type ApiReader, SaveDialog } from "./SaveDialog";

interface VersionList {
  versions: DashboardVersion[];
}

export function VersionsDialog({ uid, onClose }: { uid: string; onClose(): void }): ReactElement {
  const query = useApi<VersionList>(dashboardRequest(uid, "/versions"));
  const timeZone = useTimeZone();
  return (
    <ModalDialog title="Versions" isWide onClose={onClose}>
      <QueryResult query={query}>
        {({ versions }) =>
          versions.map(({ version, created, createdBy, message }, index) => (
            <div key={version} className="row list-row">
              <Link href={() => currentHref({ version: index > 0 ? version : undefined })} onClick={onClose}>
                Version {version}
                {index === 0 && " (current)"}
              </Link>
              <span className="fill truncate">{message}</span>
              <span className="secondary">
                {createdBy} {formatDateTime(Date.parse(created), timeZone)}
              </span>
            </div>
          ))
        }
      </QueryResult>
    </ModalDialog>
  );
}

interface RestoreDialogProps {
  uid: string;
  title: string;
  /** The default is the last version, which restores a deleted dashboard. */
  version?: string;
  folderUid?: string;
  onClose(): void;
}

export function RestoreDialog({ uid, title, version, folderUid, onClose }: RestoreDialogProps): ReactElement {
  async function prepare(read: ApiReader) {
    const number =
      version ?? (await read<VersionList>(dashboardRequest(uid, "/versions"))).versions[0]?.version;
    const { data } = await read<{ data: DashboardJson }>(
      dashboardRequest(uid, `/versions/${Number(number)}`),
    );
    return { dashboard: data, folderUid, overwrite: true, message: `Restored version ${number}` };
  }
  return (
    <SaveDialog
      title="Restore dashboard"
      submitLabel="Restore"
      prepare={prepare}
      onSaved={() => openHref(dashboardHref(uid))}
      onClose={onClose}
    >
      <p>
        Restore {version && `version ${version} of `}
        {title}?
      </p>
    </SaveDialog>
  );
}
