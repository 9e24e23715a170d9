// An alert of a page or an alert group, which expands to its annotations and labels.

import { BellOff, ChevronDown, ChevronRight, ScanSearch } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import type { RoutedAlert } from "../../api/alertmanager";
import { alertName, describeAlert } from "../../api/alerts";
import { Button } from "../../components/Button";
import { ExternalLink, Link } from "../../components/Link";
import { PropertyList } from "../../components/PropertyList";
import { toHttpUrl } from "../../lib/escape";
import { clip, type Labels } from "../../lib/format";
import { investigateAlertHref } from "../../state/links";
import { silenceLabels } from "./dialogs";
import { Item, LabelChips, RelativeTime, SeverityBadge } from "./display";
import { ActionButton } from "./responder";

const MAX_TEXT_LENGTH = 300;
/** The annotations that appear as links without expanding the alert. */
const LINK_ANNOTATIONS = { runbook_url: "Runbook", trace_url: "Trace", logs_url: "Logs" };

interface AlertItemProps {
  alert: Pick<RoutedAlert, "labels" | "annotations" | "startsAt" | "generatorURL">;
  badges: ReactNode;
  /** The labels that the surrounding group already shows. */
  groupLabels?: Labels;
  startsExpanded?: boolean;
  /** False for an alert that an external Alertmanager routes. */
  canSilence?: boolean;
}

export function AlertItem({
  alert,
  badges,
  groupLabels = {},
  startsExpanded = false,
  canSilence = true,
}: AlertItemProps): ReactElement {
  const [isExpanded, setIsExpanded] = useState(startsExpanded);
  const { labels, annotations } = alert;
  const { alertname, severity, ...others } = labels;
  const distinct = Object.entries(others).filter(([name]) => !Object.hasOwn(groupLabels, name));
  const summary = describeAlert({ labels: {}, annotations });
  const actions = (
    <>
      <Button
        variant="quiet"
        icon={isExpanded ? ChevronDown : ChevronRight}
        aria-expanded={isExpanded}
        onPress={() => setIsExpanded(!isExpanded)}
      >
        Details
      </Button>
      {alertname && (
        <Link className="button quiet" href={() => investigateAlertHref(labels)}>
          <ScanSearch />
          Investigate
        </Link>
      )}
      {canSilence && (
        <ActionButton variant="quiet" icon={BellOff} onPress={() => silenceLabels(labels)}>
          Silence
        </ActionButton>
      )}
    </>
  );
  return (
    <div className="section">
      <Item actions={actions}>
        <div className="row wrap">
          {badges}
          <SeverityBadge severity={severity} />
          <strong>{clip(alertName(labels), MAX_TEXT_LENGTH)}</strong>
          <span className="secondary">
            started <RelativeTime time={alert.startsAt} />
          </span>
          <AlertLinks alert={alert} />
        </div>
        {summary && <p>{clip(summary, MAX_TEXT_LENGTH)}</p>}
        {!isExpanded && <LabelChips labels={Object.fromEntries(distinct)} />}
      </Item>
      {isExpanded && (
        <>
          <PropertyList properties={Object.entries(annotations)} />
          <LabelChips labels={labels} />
        </>
      )}
    </div>
  );
}

function AlertLinks({ alert }: Pick<AlertItemProps, "alert">): ReactNode {
  const links = Object.entries(LINK_ANNOTATIONS).map(([name, label]) => ({
    label,
    url: alert.annotations[name],
  }));
  return [...links, { label: "Source", url: alert.generatorURL }].map(
    ({ label, url = "" }) =>
      toHttpUrl(url) && (
        <ExternalLink key={label} url={url}>
          {label}
        </ExternalLink>
      ),
  );
}
