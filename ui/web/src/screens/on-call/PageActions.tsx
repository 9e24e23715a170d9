// The buttons and dialogs with which a responder handles a page.

import {
  BellOff,
  Check,
  CircleCheck,
  Clock,
  Ellipsis,
  MessageSquareWarning,
  ScanSearch,
  Undo2,
} from "lucide-react";
import { type MouseEvent, type ReactElement, type ReactNode, useState } from "react";
import { type ApiRequest, fetchApi } from "../../api/client";
import type { OnCallPage } from "../../api/generated";
import { pagePath } from "../../api/onCall";
import { IconButton } from "../../components/Button";
import { useChange } from "../../components/ChangeDialog";
import { Link } from "../../components/Link";
import { ActionMenu, ModalDialog } from "../../components/Overlay";
import { Notice } from "../../components/status";
import { capitalize, clip } from "../../lib/format";
import { toDurationLiteral } from "../../lib/time";
import { investigateAlertHref } from "../../state/links";
import { useTenant } from "../../state/session";
import { openHref } from "../../state/url";
import { closeDialog, confirmation, showDialog, silenceLabels } from "./dialogs";
import { FeedbackDialog } from "./FeedbackDialog";
import { DurationField } from "./fields";
import { parseDurationInput } from "./localTime";
import { investigatedLabels, sharedLabels } from "./pages";
import { ActionButton, ActionDialog, useCanRespond, useResponderName } from "./responder";

const MAX_TITLE_LENGTH = 200;

function pageRequest(
  page: OnCallPage,
  action: "acknowledge" | "unacknowledge" | "resolve",
  json: object,
): ApiRequest {
  // The revision limits an acknowledgement to the alerts that the screen shows.
  const params = action === "acknowledge" ? { revision: page.revision } : undefined;
  return { path: `${pagePath(page.id)}/${action}`, params, method: "POST", json };
}

export function PageActions({ page }: { page: OnCallPage }): ReactElement {
  const isActive = page.state !== "resolved";
  const canRespond = useCanRespond();
  return (
    <div className="on-call-page-actions row wrap">
      {isActive && <AcknowledgeButton page={page} />}
      <InvestigateLink page={page} />
      {isActive && page.source === "webhook" && (
        <ActionButton icon={CircleCheck} onPress={() => showDialog(<ResolveDialog page={page} />)}>
          Resolve
        </ActionButton>
      )}
      {isActive && page.source === "group" && (
        <ActionButton icon={BellOff} onPress={() => silenceLabels(sharedLabels(page))}>
          Silence
        </ActionButton>
      )}
      <ActionMenu
        trigger={
          <IconButton variant="default" icon={Ellipsis} label="More actions" isDisabled={!canRespond} />
        }
        actions={[
          isActive && {
            label: "Acknowledge for…",
            icon: Clock,
            run: () => showDialog(<AcknowledgeDialog page={page} />),
          },

          {
            label: "Give feedback",
            icon: MessageSquareWarning,
            run: () => showDialog(<FeedbackDialog title={page.title} subject={{ page: page.id }} />),
          },
        ]}
      />
    </div>
  );
}

/** The server keeps an earlier acknowledgement, which the screen may not have shown yet. */
function confirmAcknowledgement({ acknowledged_by, state }: OnCallPage, by: string): string {
  if (state === "open") return "The page has new alerts, which keep escalating";
  return acknowledged_by && acknowledged_by !== by
    ? `Already acknowledged by ${acknowledged_by}`
    : "Page acknowledged";
}

/** Acknowledges with one press. Undoing it needs a confirmation, so that a double tap cannot restart the escalation. */
function AcknowledgeButton({ page }: { page: OnCallPage }): ReactElement {
  const by = useResponderName();
  const change = useChange<OnCallPage>((result) => confirmation.set(confirmAcknowledgement(result, by)));
  const isOpen = page.state === "open";
  function onPress(): void {
    if (!isOpen) showDialog(<UnacknowledgeDialog page={page} />);
    else if (!by) showDialog(<AcknowledgeDialog page={page} />);
    else change.mutate(pageRequest(page, "acknowledge", { by }), { onError: showFailure });
  }
  return (
    <ActionButton
      variant={isOpen ? "primary" : "default"}
      icon={isOpen ? Check : Undo2}
      isPending={change.isPending}
      onPress={onPress}
    >
      {isOpen ? "Acknowledge" : "Unacknowledge"}
    </ActionButton>
  );
}

/** Uses a dialog, because a responder who misses the error would expect the escalation to stop. */
export function showFailure(error: Error): void {
  showDialog(
    <ModalDialog title="Acknowledging failed" onClose={closeDialog}>
      <Notice tone="error">{capitalize(error.message)}</Notice>
    </ModalDialog>,
  );
}

function InvestigateLink({ page }: { page: OnCallPage }): ReactNode {
  const [tenant, labels] = [useTenant(), investigatedLabels(page)];
  if (!labels) return null;
  // A listed page has only the labels that its alerts share, which do not identify one of several alerts.
  const openFirstAlert = async (event: MouseEvent): Promise<void> => {
    if (page.alerts || page.alert_count < 2 || event.metaKey || event.ctrlKey || event.shiftKey) return;
    event.preventDefault();
    const response = await fetchApi<OnCallPage>({ path: pagePath(page.id) }, { tenant }).catch(
      () => undefined,
    );
    openHref(investigateAlertHref(investigatedLabels(response?.data ?? page) ?? labels));
  };
  return (
    <Link className="button default" href={() => investigateAlertHref(labels)} onClick={openFirstAlert}>
      <ScanSearch />
      Investigate
    </Link>
  );
}

function AcknowledgeDialog({ page }: { page: OnCallPage }): ReactElement {
  const [text, setText] = useState("");
  const durationMs = parseDurationInput(text);
  const duration = durationMs && toDurationLiteral(durationMs);
  return (
    <ActionDialog
      title="Acknowledge the page"
      submitLabel="Acknowledge"
      successMessage={confirmAcknowledgement}
      request={(by) => pageRequest(page, "acknowledge", { by, duration })}
    >
      <DurationField
        label="Duration"
        placeholder="Chain's default"
        presets={["30m", "1h", "4h", "12h"]}
        value={text}
        onChange={setText}
      />
      <p>
        <strong>{clip(page.title, MAX_TITLE_LENGTH)}</strong> stops escalating until the acknowledgement
        expires or another alert fires.
      </p>
    </ActionDialog>
  );
}

function UnacknowledgeDialog({ page }: { page: OnCallPage }): ReactElement {
  return (
    <ActionDialog
      title="Unacknowledge the page?"
      submitLabel="Unacknowledge"
      successMessage="Page reopened"
      request={(by) => pageRequest(page, "unacknowledge", { by })}
    >
      <p>
        <strong>{clip(page.title, MAX_TITLE_LENGTH)}</strong> escalates again, which notifies the responders
        of the chain {page.chain}.
      </p>
    </ActionDialog>
  );
}

function ResolveDialog({ page }: { page: OnCallPage }): ReactElement {
  return (
    <ActionDialog
      title="Resolve the page?"
      submitLabel="Resolve"
      successMessage="Page resolved"
      request={(by) => pageRequest(page, "resolve", { by })}
    >
      <p>
        <strong>{clip(page.title, MAX_TITLE_LENGTH)}</strong> comes from an external Alertmanager. If its
        alerts still fire, the next notification from that Alertmanager opens a new page.
      </p>
    </ActionDialog>
  );
}
