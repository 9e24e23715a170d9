// Warns that notifications do not reach a receiver or an external Alertmanager of the selected tenant.

import type { ReactNode } from "react";
import type { OnCallStatus } from "../../api/generated";
import { ALERTMANAGERS_REQUEST, STATUS_REQUEST } from "../../api/onCall";
import { useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { Notice } from "../../components/status";
import { useTenant } from "../../state/session";
import { screenHref } from "../../state/url";
import { findFailingReceivers } from "./pages";

export function DeliveryWarning(): ReactNode {
  const status = useApi<OnCallStatus>(useTenant().includes("|") ? undefined : STATUS_REQUEST).response?.data;
  const failing = status ? findFailingReceivers(status) : [];
  const external = useApi(ALERTMANAGERS_REQUEST).response?.warnings ?? [];
  if (failing.length === 0 && external.length === 0) return null;
  return (
    <Notice tone="warning">
      {failing.length > 0 && (
        <p>
          Deliveries to {failing.join(", ")} are failing.{" "}
          <Link href={() => screenHref("on-call", { tab: "receivers" })}>Show the errors</Link>
        </p>
      )}
      {external.map((warning) => (
        <p key={warning}>Tricord {warning}.</p>
      ))}
    </Notice>
  );
}
