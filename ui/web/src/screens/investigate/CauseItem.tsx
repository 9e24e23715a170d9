// One cause: the blamed entity, the summary, the next step, the affected endpoints and the evidence.

import type { ReactElement } from "react";
import type { AffectedEndpoint, Cause, Period } from "../../api/generated";
import { serviceKey } from "../../api/serviceId";
import { ExternalLink, Link } from "../../components/Link";
import { Badge } from "../../components/status";
import { serviceColor } from "../../lib/colors";
import { capitalize, pluralize } from "../../lib/format";
import { formatDateTime, type TimeRange } from "../../lib/time";
import { serviceHref } from "../../state/links";
import { useTimeRange, useTimeZone } from "../../state/timeRange";
import { currentHref, useParam } from "../../state/url";
import {
  describeCause,
  describeEndpoint,
  describeHarm,
  describeProblem,
  type Explanation,
  observedEvidence,
  splitSummary,
  summarizeEvidence,
} from "./analysis";
import { EvidenceRow } from "./EvidenceRow";
import { useOwner } from "./useOwner";

const MAX_ENDPOINTS = 3;

interface CauseItemProps {
  cause: Cause;
  rank: number;
  baseline: Period;
  timeMs: number;
}

export function CauseItem({ cause, rank, baseline, timeMs }: CauseItemProps): ReactElement {
  const { owner, runbook } = useOwner(cause.service ? cause : undefined, timeMs);
  const timeZone = useTimeZone();
  const range = useTimeRange();
  const showsEvidence = useParam("evidence") === "all" || rank === 1;
  const onsetMs = cause.onset === undefined ? undefined : cause.onset * 1000;
  const title = describeCause(cause);
  return (
    <li className="investigate-cause">
      <div className="row wrap">
        <Badge tone={rank === 1 ? "accent" : "neutral"}>{rank}</Badge>
        <h3 className="truncate" title={title}>
          {cause.service ? <Link href={() => serviceHref(cause)}>{title}</Link> : title}
        </h3>
        {cause.confidence === "low" && <Badge tone="warning">Low confidence</Badge>}
        {onsetMs !== undefined && (
          <span className="secondary">Since {formatDateTime(onsetMs, timeZone)}</span>
        )}
        {rank > 1 && (
          <Link
            className="investigate-more"
            href={() => currentHref({ evidence: showsEvidence ? undefined : "all" })}
          >
            {showsEvidence ? "Hide evidence" : "Show evidence"}
          </Link>
        )}
        <span className="fill" />
        <span className="row secondary">
          {owner && (
            <span className="truncate">
              Owner of {cause.service}: {owner}
            </span>
          )}
          {runbook && <ExternalLink url={runbook}>Runbook</ExternalLink>}
        </span>
      </div>
      <CauseDetails cause={cause} maxEndpoints={MAX_ENDPOINTS} />
      {showsEvidence && <EvidenceList cause={cause} range={range} baseline={baseline} />}
    </li>
  );
}

export function EvidenceList(props: {
  cause: Explanation;
  range: TimeRange;
  baseline: Period;
}): ReactElement {
  const { cause, range, baseline } = props;
  return (
    <ul aria-label="Evidence">
      {observedEvidence(cause).map((evidence) => (
        <EvidenceRow
          key={`${evidence.kind} ${evidence.description} ${evidence.query}`}
          evidence={evidence}
          sentence={summarizeEvidence(evidence, cause)}
          color={evidence.kind.startsWith("error") ? "--error" : serviceColor(cause.service)}
          markerMs={cause.onset === undefined ? undefined : cause.onset * 1000}
          baseline={baseline}
          range={range}
        />
      ))}
    </ul>
  );
}

interface CauseDetailsProps {
  cause: Explanation;
  maxEndpoints: number;
  /** Pass false if the screen shows the next step elsewhere. */
  hasNextStep?: boolean;
}

export function CauseDetails({ cause, maxEndpoints, hasNextStep = true }: CauseDetailsProps): ReactElement {
  const { next_step, path, affected } = cause;
  const problem = splitSummary(describeProblem(cause));
  return (
    <>
      <p className="investigate-problem">{problem.harm}</p>
      {problem.cause && <p className="investigate-explanation">{problem.cause}</p>}
      <dl className="investigate-details">
        {hasNextStep && next_step && (
          <>
            <dt className="secondary">Next step</dt>
            <dd>
              <strong>{capitalize(next_step)}</strong>
            </dd>
          </>
        )}
        {path.length > 1 && (
          <>
            <dt className="secondary">Path</dt>
            <dd>{path.map(({ name }) => name).join(" → ")}</dd>
          </>
        )}
        {affected.length > 0 && <AffectedEndpoints endpoints={affected} limit={maxEndpoints} />}
      </dl>
    </>
  );
}

function AffectedEndpoints(props: { endpoints: readonly AffectedEndpoint[]; limit: number }): ReactElement {
  const { endpoints, limit } = props;
  const omitted = endpoints.length - limit;
  return (
    <>
      <dt className="secondary">Affected</dt>
      {endpoints.slice(0, limit).map((affected) => (
        <dd key={`${serviceKey(affected)} ${affected.endpoint}`}>
          <Link href={() => serviceHref(affected)}>{describeEndpoint(affected)}</Link>
          <span className="secondary"> · {describeHarm(affected)}</span>
        </dd>
      ))}
      {omitted > 0 && <dd className="secondary">and {pluralize(omitted, "more endpoint")}</dd>}
    </>
  );
}
