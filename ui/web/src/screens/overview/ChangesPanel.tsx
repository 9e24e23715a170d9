// The recent changes of all services, with the verdicts of the newest deployments.

import { History } from "lucide-react";
import type { ReactElement } from "react";
import { changeKey, selectRated, useChanges, useVerdict } from "../../api/changes";
import type { Change } from "../../api/generated";
import { Age } from "../../components/Age";
import { ChangeSummary, VerdictBadge } from "../../components/changes";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { EmptyState, ServiceName } from "../../components/status";
import { capitalize } from "../../lib/format";
import { serviceHref } from "../../state/links";
import { useTimeRange } from "../../state/timeRange";

export function ChangesPanel(): ReactElement {
  const query = useChanges(useTimeRange());
  const changes = query.response?.data.changes ?? [];
  const rated = selectRated(changes);
  return (
    <QueryPanel title="Recent changes" query={query} skeletonHeight={88} isFlush>
      {() =>
        changes.length === 0 ? (
          <EmptyState icon={History} title="No changes in this time range" />
        ) : (
          <div className="link-list overview-changes">
            {changes.map((change) => (
              <ChangeLink key={changeKey(change)} change={change} isRated={rated.includes(change)} />
            ))}
          </div>
        )
      }
    </QueryPanel>
  );
}

function ChangeLink({ change, isRated }: { change: Change; isRated: boolean }): ReactElement {
  const query = useVerdict(isRated ? change : undefined);
  const summary = query.error?.message ?? capitalize(query.response?.data.summary ?? "");
  return (
    <Link
      className="list-row"
      href={() => serviceHref(change, { version: change.version })}
      aria-busy={query.isLoading}
    >
      <ServiceName name={change.service} />
      <ChangeSummary change={change} />
      <VerdictBadge query={query} />
      <span className="fill truncate secondary overview-verdict" title={summary}>
        {summary}
      </span>
      <Age time={change.time} />
    </Link>
  );
}
