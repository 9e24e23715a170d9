// The list of databases, caches, queues, external APIs, hosts and workloads.

import { Layers } from "lucide-react";
import type { ReactElement } from "react";
import { formatScope } from "../../api/serviceId";
import { SearchInput, Select } from "../../components/inputs";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState, NoResults } from "../../components/status";
import { formatCount, pluralize } from "../../lib/format";
import { useEnvironment } from "../../state/session";
import { setParams, useChoiceParam, useParam } from "../../state/url";
import { EntityTable } from "./EntityTable";
import { filterKind, KIND_NAMES } from "./entities";
import { useEntities } from "./useEntities";

const KINDS = [...KIND_NAMES.keys()];
const KIND_OPTIONS = [
  { value: "", label: "All kinds" },
  ...[...KIND_NAMES].map(([value, { many }]) => ({ value, label: many })),
];

export default function EntitiesScreen(): ReactElement {
  const kind = useChoiceParam("kind", ["", ...KINDS]);
  const filter = useParam("filter");
  const query = useEntities({ environment: useEnvironment(), kind });

  const entities = KINDS.flatMap((listed) => filterKind(query.response?.data.entities ?? [], listed));
  const text = filter.trim().toLowerCase();
  const rows = entities.filter((entity) =>
    `${entity.name} ${entity.system ?? ""} ${formatScope(entity)}`.toLowerCase().includes(text),
  );

  const actions = (
    <>
      <Select
        label="Kind"
        options={KIND_OPTIONS}
        value={kind}
        onChange={(value) => setParams({ kind: value })}
      />
      <SearchInput
        label="Filter entities"
        value={filter}
        onChange={(value) => setParams({ filter: value }, { replace: true })}
      />
    </>
  );
  const note = `${text ? `${formatCount(rows.length)} of ` : ""}${pluralize(entities.length, "entity", "entities")}`;
  return (
    <Screen title="Entities">
      <QueryPanel
        title="Entities"
        note={entities.length > 0 && note}
        className="fill"
        isFlush
        actions={actions}
        query={query}
      >
        {() => {
          if (rows.length > 0) return <EntityTable label="Entities" entities={rows} />;
          if (entities.length > 0) return <EmptyState title="No entity matches the filter" />;
          return (
            <NoResults icon={Layers} title="No entities in this time range">
              Tricord finds hosts, workloads, databases and queues in spans, exporters' metrics and log
              labels.
            </NoResults>
          );
        }}
      </QueryPanel>
    </Screen>
  );
}
