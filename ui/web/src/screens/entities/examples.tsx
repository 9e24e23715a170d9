// Links to the example traces or log lines of endpoints, statements and exceptions.

import type { ReactElement } from "react";
import type { Entity } from "../../api/generated";
import type { TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { entityHref, traceHref } from "../../state/links";
import { screenHref } from "../../state/url";

/** Returns a link to the search for examples, or to the entity's screen if it has none. */
export function examplesHref(entity: Entity): string {
  if (!entity.examples) return entityHref(entity);
  const { language, query } = entity.examples;
  return screenHref(language === "logql" ? "logs" : "traces", { q: query });
}

export function ExamplesLink({ entity }: { entity: Entity }): ReactElement {
  return (
    <Link className="truncate" href={() => examplesHref(entity)} title={entity.name}>
      {entity.name}
    </Link>
  );
}

export const TRACE_COLUMN: TableColumn<Entity> = {
  header: "Example",
  width: "52px",
  isOptional: true,
  render({ examples }) {
    const traceId = examples?.trace_id;
    return traceId && <Link href={() => traceHref(traceId)}>Trace</Link>;
  },
};
