// A link to a service. Its tooltip has the namespace and the environment.

import type { ReactElement } from "react";
import type { ServiceId } from "../../api/generated";
import { formatScope } from "../../api/serviceId";
import { Link } from "../../components/Link";
import { ServiceName } from "../../components/status";
import { serviceHref } from "../../state/links";
import "./services.css";

interface ServiceLinkProps {
  id: ServiceId;
  toHref?(id: ServiceId): string;
}

export function ServiceLink({ id, toHref = serviceHref }: ServiceLinkProps): ReactElement {
  return (
    <Link className="service-link" href={() => toHref(id)} title={formatScope(id)}>
      <ServiceName name={id.service} />
    </Link>
  );
}
