// Says who will be notified of an alert, or that nobody will.

import { BellRing } from "lucide-react";
import type { ReactNode } from "react";
import type { AlertRecipient, AlertRecipientList } from "../../api/generated";
import { ON_CALL_PATH } from "../../api/onCall";
import { useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { Notice } from "../../components/status";
import { type Labels, pluralize } from "../../lib/format";

const ALERTMANAGERS_REQUEST = { path: "/api/v1/alertmanagers" };

function describe({ receiver, integrations, chain }: AlertRecipient): string {
  const channels = [...new Set(integrations), ...(chain ? [`escalation chain ${chain}`] : [])];
  return `${receiver} (${channels.join(", ")})`;
}

export function AlertRecipients(props: { labels: Labels; onAddReceiver?(): void }): ReactNode {
  const params = { labels: JSON.stringify(props.labels) };
  const routed = useApi<AlertRecipientList>({ path: `${ON_CALL_PATH}/recipients`, params });
  const external = useApi<{ activeAlertmanagers: unknown[] }>(ALERTMANAGERS_REQUEST);

  const error = routed.error ?? external.error;
  if (error) return <Notice tone="warning">Cannot tell who will be notified: {error.message}</Notice>;
  if (!routed.response || !external.response) return null;

  const failing = routed.response.data.recipients.find(({ is_unavailable }) => is_unavailable);
  if (failing) {
    return (
      <Notice tone="error">
        Notifications to {failing.receiver} will fail. On-call &gt; Receivers has the reason.
      </Notice>
    );
  }

  const names = routed.response.data.recipients.map(describe);
  const externalCount = external.response.data.activeAlertmanagers.length;
  if (externalCount > 0) names.push(pluralize(externalCount, "external Alertmanager"));
  if (names.length > 0) return <Notice icon={BellRing}>This alert will notify {names.join(", ")}.</Notice>;

  return (
    <Notice
      tone="warning"
      action={props.onAddReceiver && <Button onPress={props.onAddReceiver}>Add receiver</Button>}
    >
      Nobody will be notified, because no receiver matches this alert's name and labels.
    </Notice>
  );
}
