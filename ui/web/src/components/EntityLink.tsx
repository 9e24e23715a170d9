// A link to the screen that shows an entity.

import type { ReactElement } from "react";
import type { EntityId } from "../api/generated";
import { entityHref } from "../state/links";
import { Link } from "./Link";

interface EntityLinkProps {
  entity: EntityId;
  /** A more familiar name, which precedes the entity's own. */
  alias?: string;
}

/** The tooltip has the whole identity. A pipeline has no screen, and is plain text. */
export function EntityLink({ entity, alias }: EntityLinkProps): ReactElement {
  const { kind, name, parent, namespace, environment } = entity;
  if (kind === "pipeline") return <span>{name}</span>;

  const title = [`${kind} ${name}`, parent, namespace, environment].filter(Boolean).join(" · ");
  return (
    <Link className="truncate" href={() => entityHref(entity)} title={title}>
      {alias && alias !== name ? `${alias} (${name})` : name}
    </Link>
  );
}
