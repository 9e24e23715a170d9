// The amount of related data for each relation and signal. Each count links to its query.

import type { ReactElement } from "react";
import { groupNeighbors } from "../api/correlate";
import type { RelatedQuery, Relation, Signal } from "../api/generated";
import { Link } from "../components/Link";
import { formatCount, NO_VALUE, pluralize } from "../lib/format";
import { suggestedQueryHref } from "../state/links";

const RELATION_LABELS: Record<Relation, string> = {
  id: "Same ID",
  trace: "Trace",
  instance: "Instance",
  pod: "Pod",
  service: "Service",
  node: "Node",
  callee: "Callee",
  caller: "Caller",
};

const COLUMNS: readonly { signal: Signal; header: string }[] = [
  { signal: "logs", header: "Log lines" },
  { signal: "traces", header: "Spans" },
  { signal: "metrics", header: "Series" },
  { signal: "profiles", header: "Profiles" },
];

export function NeighborTable({ neighbors }: { neighbors: readonly RelatedQuery[] }): ReactElement {
  const groups = groupNeighbors(neighbors);
  // Many tenants send no profiles.
  const hasProfiles = neighbors.some(({ signal }) => signal === "profiles");
  const columns = COLUMNS.filter(({ signal }) => signal !== "profiles" || hasProfiles);
  const hasSums = groups.some(
    (group) => new Set(group.neighbors.map(({ signal }) => signal)).size < group.neighbors.length,
  );
  return (
    <table className="related-neighbors" aria-label="Related data">
      {hasSums && (
        <caption className="secondary">
          Counts joined by + have different labels, so each opens its own query.
        </caption>
      )}
      <thead>
        <tr className="secondary">
          <th>Relation</th>
          {columns.map(({ header }) => (
            <th key={header} className="numeric">
              {header}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {groups.map(({ relation, target, neighbors }) => (
          <tr key={`${relation}/${target}`}>
            <th scope="row" className="truncate" title={target}>
              <span className="related-relation secondary">{RELATION_LABELS[relation]}</span> {target}
            </th>
            {columns.map(({ signal, header }) => {
              const matches = neighbors.filter((neighbor) => neighbor.signal === signal);
              return (
                <td key={signal} className="numeric">
                  {matches.length === 0 && <span className="secondary">{NO_VALUE}</span>}
                  {matches.map((neighbor) => (
                    <NeighborLink key={neighbor.query} neighbor={neighbor} noun={header.toLowerCase()} />
                  ))}
                </td>
              );
            })}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function NeighborLink({ neighbor, noun }: { neighbor: RelatedQuery; noun: string }): ReactElement {
  const { count, errors, target, query } = neighbor;
  return (
    <Link href={() => suggestedQueryHref(neighbor)} title={query}>
      {errors !== undefined && <span className="secondary text-error">{pluralize(errors, "error")} in </span>}
      {formatCount(count)}
      <span className="visually-hidden">{` ${noun} of ${target}`}</span>
    </Link>
  );
}
