// The changes on the call path of the service, with the verdicts of deployments.

import type { ReactElement } from "react";
import { changeKey, isDeployment, useVerdict } from "../../api/changes";
import type { Change } from "../../api/generated";
import { VerdictBadge } from "../../components/changes";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { EmptyState } from "../../components/status";
import { capitalize, formatCount } from "../../lib/format";
import { formatClock } from "../../lib/time";
import { serviceHref } from "../../state/links";
import { useTimeZone } from "../../state/timeRange";
import { describeChange, formatPeriod, toTimeRange } from "./analysis";
import type { Analysis } from "./useAnalysis";

const MAX_CHANGES = 3;

export function ChangesPanel({ analysis: { changes, topCause } }: { analysis: Analysis }): ReactElement {
  const note = changes.length > MAX_CHANGES && `${MAX_CHANGES} of ${formatCount(changes.length)}`;
  return (
    <Panel title="Changes on the call path" note={note} isFlush>
      {changes.length === 0 && <EmptyState title="No changes in the preceding hour" />}
      <ul className="investigate-changes">
        {changes.slice(0, MAX_CHANGES).map((change) => (
          <ChangeItem key={changeKey(change)} change={change} isSuspected={change === topCause?.change} />
        ))}
      </ul>
    </Panel>
  );
}

export function ChangeItem({ change, isSuspected }: { change: Change; isSuspected: boolean }): ReactElement {
  const query = useVerdict(isDeployment(change) ? change : undefined);
  const timeZone = useTimeZone();
  const { time, previous_version: previous, revision, description } = change;
  const details = [formatClock(time * 1000, timeZone), previous && `from ${previous}`, revision?.slice(0, 7)];
  return (
    <li>
      <div className="row">
        <Link className="fill truncate" href={() => serviceHref(change)}>
          {describeChange(change)}
        </Link>
        <VerdictBadge query={query} />
      </div>
      <p className="secondary">{[...details, description].filter(Boolean).join(" · ")}</p>
      <QueryResult query={query} skeletonHeight={0}>
        {({ verdict, summary, window }) =>
          (isSuspected || verdict === "bad") && (
            <details>
              <summary>Figures of the verdict</summary>
              <p>{capitalize(summary)}</p>
              {window && (
                <p className="secondary">
                  Measured from {formatPeriod(toTimeRange(window), timeZone)}
                  {previous && `, for ${change.version} only`}
                </p>
              )}
            </details>
          )
        }
      </QueryResult>
    </li>
  );
}
