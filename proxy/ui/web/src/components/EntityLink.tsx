// A link to the screen that shows an entity.

import type { ReactElement } from "react";
import type { EntityId } from "../api/generated";
import { entityHref } from "../state/links";
import { Link } from "./Link";

/** The tooltip has the whole identity. A pipeline has no screen, and is plain text. */
export function EntityLink({ entity }: { entity: EntityId }): ReactElement {
  const { kind, name, parent, namespace, environment } = entity;
  if (kind === "pipeline") return <span>{name}</span>;

  const title = [`${kind} ${name}`, parent, namespace, environment].filter(Boolean).join(" · ");
  return (
    <Link className="truncate" href={() => entityHref(entity)} title={title}>
      {name}
    </Link>
  );
}
