// The table of pending and firing alerts.

import { BellOff, MessageSquareWarning, Network } from "lucide-react";
import type { ReactElement } from "react";
import { alertName, describeAlert } from "../../api/alerts";
import { parseSampleValue } from "../../api/series";
import { IconButton } from "../../components/Button";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { ServiceName } from "../../components/status";
import { formatLabels, formatNumber, NO_VALUE } from "../../lib/format";
import { formatElapsed } from "../../lib/time";
import { openRelated } from "../../related/relatedLink";
import { investigateAlertHref } from "../../state/links";
import { openHref } from "../../state/url";
import { showDialog, silenceLabels } from "../on-call/dialogs";
import { FeedbackDialog } from "../on-call/FeedbackDialog";
import { AlertBadge, SilencedBadge } from "./AlertBadge";
import type { AlertRow } from "./filter";

const MAX_HEIGHT = 13 * 28;

function serviceColumn(header: string, name: (alert: AlertRow) => string | undefined): TableColumn<AlertRow> {
  function render(alert: AlertRow): ReactElement | string {
    const service = name(alert);
    return service ? <ServiceName name={service} /> : NO_VALUE;
  }
  return { header, width: "minmax(88px, 1fr)", render, sortValue: name, isOptional: true };
}

const COLUMNS: readonly TableColumn<AlertRow>[] = [
  {
    header: "State",
    width: "88px",
    render: ({ state, labels }) => (
      <SilencedBadge labels={labels}>
        <AlertBadge state={state} />
      </SilencedBadge>
    ),
    sortValue: ({ state }) => state,
  },
  {
    header: "Alert",
    width: "minmax(96px, 2fr)",
    render: ({ labels }) => (
      <Link href={() => investigateAlertHref(labels)} title={formatLabels(labels)} tabIndex={-1}>
        {alertName(labels)}
      </Link>
    ),
    sortValue: ({ labels }) => alertName(labels),
  },
  { header: "Summary", width: "minmax(96px, 3fr)", render: describeAlert, isOptional: true },
  textColumn("Severity", "64px", ({ labels }) => labels.severity, { isOptional: true }),
  serviceColumn("Service", ({ service }) => service?.service),
  serviceColumn("Likely cause", ({ incident }) => incident?.cause?.service),
  {
    header: "Value",
    width: "64px",
    render: ({ value }) => formatNumber(parseSampleValue(value)),
    sortValue: ({ value }) => parseSampleValue(value),
    isNumeric: true,
    isOptional: true,
  },
  {
    header: "Active for",
    width: "68px",
    render: ({ activeAt }) => formatElapsed(Date.now() - Date.parse(activeAt)),
    sortValue: ({ activeAt }) => -Date.parse(activeAt),
    isNumeric: true,
  },
];

function renderRelatedButton({ labels }: AlertRow): ReactElement {
  return (
    <IconButton
      icon={Network}
      label={`Related to ${alertName(labels)}`}
      isSmall
      onPress={() => openRelated({ alert: labels })}
    />
  );
}

function renderActions(alert: AlertRow): ReactElement {
  const name = alertName(alert.labels);
  return (
    <>
      <IconButton
        icon={BellOff}
        label={`Silence ${name}`}
        isSmall
        onPress={() => silenceLabels(alert.labels)}
      />
      <IconButton
        icon={MessageSquareWarning}
        label={`Give feedback on ${name}`}
        isSmall
        onPress={() => showDialog(<FeedbackDialog title={name} subject={{ alertname: name }} />)}
      />
      {renderRelatedButton(alert)}
    </>
  );
}

const WITH_RELATED = [
  ...COLUMNS,
  { header: "Related", width: "48px", render: renderRelatedButton, isNumeric: true },
];
const WITH_ACTIONS = [
  ...COLUMNS,
  { header: "Actions", width: "64px", render: renderActions, isNumeric: true },
];

interface AlertTableProps {
  alerts: readonly AlertRow[];
  /** Whether Tricord sends the tenant's notifications, and so accepts silences and feedback. */
  hasNotifications: boolean;
}

export function AlertTable({ alerts, hasNotifications }: AlertTableProps): ReactElement {
  return (
    <DataTable
      label="Active alerts"
      columns={hasNotifications ? WITH_ACTIONS : WITH_RELATED}
      rows={alerts}
      rowKey={({ key }) => key}
      sortParam="alertSort"
      maxHeight={MAX_HEIGHT}
      onRowAction={({ labels }) => openHref(investigateAlertHref(labels))}
    />
  );
}
