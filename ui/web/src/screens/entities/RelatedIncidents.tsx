// The open incidents that an entity causes or is affected by.

import type { ReactNode } from "react";
import type { EntityId } from "../../api/generated";
import { useIncidents } from "../../api/incidents";
import { QueryPanel } from "../../components/Panel";
import { IncidentRows } from "../incidents/IncidentRows";
import { findProblems } from "../overview/layers";
import { entityKey } from "./entities";

/** Renders nothing without an incident, because that does not show that the entity is healthy. */
export function RelatedIncidents({ entity }: { entity: EntityId }): ReactNode {
  const query = useIncidents({ status: "open" });
  const incidents = (query.response?.data.incidents ?? []).filter(({ cause, affected, related }) =>
    findProblems([cause, { ...cause, affected }, ...related]).has(entityKey(entity)),
  );
  if (incidents.length === 0 && !query.error) return null;

  return (
    <QueryPanel title="Open incidents" query={query} isFlush>
      {(list) => <IncidentRows {...list} incidents={incidents} />}
    </QueryPanel>
  );
}
