// A link to a service, with the namespace and environment that tell it apart from others.

import type { ReactElement } from "react";
import { formatScope, type ServiceId } from "../../api/serviceId";
import { Link } from "../../components/Link";
import { ServiceName } from "../../components/status";
import { serviceHref } from "../../state/links";
import "./services.css";

export function ServiceLink({ id, version }: { id: ServiceId; version?: string }): ReactElement {
  return (
    <Link className="service-link" href={() => serviceHref(id, { version })} title={formatScope(id)}>
      <ServiceName name={id.service} />
    </Link>
  );
}
