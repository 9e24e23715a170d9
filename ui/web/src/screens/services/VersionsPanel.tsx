// The versions and other changes of a service, with the verdicts of its deployments and their reasons.

import { ChevronDown, ChevronRight, CircleAlert, CircleCheck } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { changeKey, isDeployment, selectRated, useChanges, useVerdict } from "../../api/changes";
import type { Change, MapNode, VerdictReport } from "../../api/generated";
import { Age } from "../../components/Age";
import { ChangeSummary, VerdictBadge } from "../../components/changes";
import { Link } from "../../components/Link";
import { QueryPanel, QueryResult } from "../../components/Panel";
import { NoResults } from "../../components/status";
import { capitalize } from "../../lib/format";
import { suggestedQueryHref } from "../../state/links";
import { useTimeRange } from "../../state/timeRange";
import { currentHref, useParam } from "../../state/url";

const METHODS = {
  versions: "Compared with the previous version, which kept running.",
  before_after: "Compared with the 30 minutes before the deployment.",
};

export function VersionsPanel({ service }: { service: MapNode }): ReactElement {
  const query = useChanges(useTimeRange(), service);
  const version = useParam("version");
  const changes = query.response?.data.changes ?? [];
  const rated = selectRated(changes);
  const linked = changes.find((change) => isDeployment(change) && change.version === version);
  const otherVersions = (service.versions ?? [])
    .filter((name) => !changes.some((change) => isDeployment(change) && change.version === name))
    .reverse();
  return (
    <QueryPanel title="Versions and changes" isFlush query={query}>
      {() =>
        changes.length + otherVersions.length === 0 ? (
          <NoResults title="No versions or changes in this time range" />
        ) : (
          <ul className="change-list">
            {changes.map((change) => (
              <ChangeItem
                key={changeKey(change)}
                change={change}
                isRated={change === linked || rated.includes(change)}
                isOpen={change === (linked ?? rated[0])}
                isLinked={change === linked}
              />
            ))}
            {otherVersions.map((name) => (
              <li key={name} className="row" aria-current={name === version}>
                <span className="fill truncate">{name}</span>
                <span className="secondary">No deployment in this time range</span>
              </li>
            ))}
          </ul>
        )
      }
    </QueryPanel>
  );
}

interface ChangeItemProps {
  change: Change;
  isRated: boolean;
  isOpen: boolean;
  isLinked: boolean;
}

function ChangeItem({ change, isRated, isOpen, isLinked }: ChangeItemProps): ReactElement {
  const verdict = useVerdict(isRated ? change : undefined);
  const { version, revision, description } = change;
  return (
    <li aria-current={isLinked}>
      <div className="row">
        {version && isDeployment(change) ? (
          <Link className="service-link" href={() => currentHref({ version })} aria-expanded={isOpen}>
            {isOpen ? <ChevronDown /> : <ChevronRight />}
            <ChangeSummary change={change} />
          </Link>
        ) : (
          <ChangeSummary change={change} />
        )}
        <VerdictBadge query={verdict} />
        <span className="fill truncate secondary" title={description}>
          {version && description}
        </span>
        {revision && <code className="secondary">{revision.slice(0, 7)}</code>}
        <Age time={change.time} />
      </div>
      {(isOpen || verdict.error) && (
        <QueryResult query={verdict} skeletonHeight={80}>
          {(report) => <VerdictReasons report={report} />}
        </QueryResult>
      )}
    </li>
  );
}

function VerdictReasons({ report }: { report: VerdictReport }): ReactNode {
  const { verdict, summary, method, window, baseline, measurements = [] } = report;
  return (
    <ul className="verdict-reasons">
      {/* The summary of a bad verdict repeats its first measurement. */}
      {verdict !== "bad" && <li>{capitalize(summary)}</li>}
      {window &&
        baseline &&
        measurements.map(({ kind, regression, description, language, query }) => (
          <li key={kind} className={regression ? "" : "secondary"}>
            {regression ? (
              <CircleAlert className="text-error" role="img" aria-label="Regression" />
            ) : (
              <CircleCheck className="text-ok" role="img" aria-label="No regression" />
            )}
            <span className="fill">{capitalize(description)}</span>
            <Link
              href={() => suggestedQueryHref({ language, query, start: baseline.start, end: window.end })}
            >
              Query
            </Link>
          </li>
        ))}
      {method && <li className="secondary">{METHODS[method]}</li>}
    </ul>
  );
}
