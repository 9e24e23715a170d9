// The state of a page, the responders that it has notified, and its next escalation.

import { BellOff, BellRing, CircleCheck, UserRoundCheck } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type { OnCallPage } from "../../api/generated";
import { Link } from "../../components/Link";
import { Badge } from "../../components/status";
import { clip, pluralize } from "../../lib/format";
import { currentHref } from "../../state/url";
import { SilencedBadge } from "../alerts/AlertBadge";
import { AbsoluteTime, RelativeTime, SeverityBadge } from "./display";
import { listNotified, sharedLabels } from "./pages";

const MAX_TITLE_LENGTH = 300;
const BADGES = {
  open: { tone: "error", icon: BellRing, children: "Open" },
  acknowledged: { tone: "accent", icon: UserRoundCheck, children: "Acknowledged" },
  resolved: { tone: "ok", icon: CircleCheck, children: "Resolved" },
} as const;

/** Opens the side panel of a page. */
export function PageLink({ page }: { page: OnCallPage }): ReactElement {
  return (
    <Link href={() => currentHref({ page: page.id })}>{clip(page.title, MAX_TITLE_LENGTH) || "Page"}</Link>
  );
}

export function PageSummary({ page, title }: { page: OnCallPage; title: ReactNode }): ReactElement {
  const notified = listNotified(page);
  return (
    <>
      <div className="row wrap">
        <Badge {...BADGES[page.state]} />
        {page.is_muted && page.state !== "resolved" && (
          <SilencedBadge labels={sharedLabels(page)}>
            <Badge icon={BellOff}>Muted</Badge>
          </SilencedBadge>
        )}
        <SeverityBadge severity={page.severity} />
        <h3 className="on-call-title">{title}</h3>
      </div>
      <p>
        <Progress page={page} />
        {notified.length > 0 && ` · Notified ${notified.join(", ")}`}
      </p>
      <p className="secondary">
        Opened <RelativeTime time={page.opened_at} /> · {pluralize(page.alert_count, "alert")} · Chain{" "}
        {page.chain}
        {page.source === "webhook" && " · From an external Alertmanager"}
      </p>
    </>
  );
}

function Progress({ page }: { page: OnCallPage }): ReactNode {
  if (page.state === "resolved") {
    return (
      <>
        Resolved {page.resolved_at && <RelativeTime time={page.resolved_at} />}
        {page.resolved_by && ` by ${page.resolved_by}`}
      </>
    );
  }
  if (page.state === "acknowledged") {
    return (
      <>
        Acknowledged by <strong>{page.acknowledged_by}</strong>
        {page.acknowledged_until && (
          <>
            {" until "}
            <AbsoluteTime time={page.acknowledged_until} />
          </>
        )}
      </>
    );
  }
  if (page.is_muted) return "Escalation is paused while all alerts are silenced, inhibited or muted";
  if (!page.next_escalation_at) return <strong className="text-error">No escalation steps remain</strong>;
  return (
    <strong className="text-error">
      Escalates <RelativeTime time={page.next_escalation_at} isDeadline />
    </strong>
  );
}
