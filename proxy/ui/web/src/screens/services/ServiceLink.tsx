// A link to a service, with the namespace and environment that tell it apart from others.

import type { ReactElement } from "react";
import type { ServiceId } from "../../api/catalog";
import { Link } from "../../components/Link";
import { ServiceName } from "../../components/status";
import { serviceHref } from "../../state/links";
import "./services.css";

export function formatScope({ namespace, environment }: ServiceId): string {
  return [namespace, environment].filter(Boolean).join(" · ");
}

export function ServiceLink({ id, version }: { id: ServiceId; version?: string }): ReactElement {
  return (
    <Link className="service-link" href={() => serviceHref(id, { version })} title={formatScope(id)}>
      <ServiceName name={id.service} />
    </Link>
  );
}
