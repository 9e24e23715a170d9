// The buttons with which a responder acknowledges, assigns and resolves an incident.

import { Check, CircleCheck, UserRound } from "lucide-react";
import { type ReactElement, useRef, useState } from "react";
import { type ApiRequest, fetchApi } from "../../api/client";
import type { Incident, OnCallPage, OnCallStatus } from "../../api/generated";
import { incidentPath } from "../../api/incidents";
import { STATUS_REQUEST } from "../../api/onCall";
import { useApiOnce } from "../../api/useApi";
import { useChange } from "../../components/ChangeDialog";
import { TextField } from "../../components/inputs";
import { pluralize } from "../../lib/format";
import { useTenant } from "../../state/session";
import { setParams } from "../../state/url";
import { confirmation, showDialog } from "../on-call/dialogs";
import { showFailure } from "../on-call/PageActions";
import { ActionButton, ActionDialog, useResponderName } from "../on-call/responder";
import { acknowledgePages } from "./incidentPages";

export function IncidentResponse(props: { incident: Incident; pages: readonly OnCallPage[] }): ReactElement {
  const { incident, pages } = props;
  const isOpen = incident.status === "open";
  const open = pages.filter(({ state }) => state === "open");
  const needsAcknowledgement = isOpen && (incident.acknowledged_by === undefined || open.length > 0);

  return (
    <>
      {needsAcknowledgement && <AcknowledgeButton incident={incident} pages={open} />}
      <ActionButton icon={UserRound} onPress={() => showDialog(<AssignDialog incident={incident} />)}>
        Assign
      </ActionButton>
      {isOpen && (
        <ActionButton icon={CircleCheck} onPress={() => showDialog(<ResolveDialog incident={incident} />)}>
          Resolve
        </ActionButton>
      )}
    </>
  );
}

/** States what an acknowledgement changes, given the incident before it and the number of its open pages. */
function describeOutcome({ acknowledged_by: by }: Incident, openPages: number): string {
  const pages = pluralize(openPages, "page");
  if (by === undefined) return openPages > 0 ? `Incident and ${pages} acknowledged` : "Incident acknowledged";
  if (openPages > 0) return `${pages} acknowledged`;
  return by ? `Already acknowledged by ${by}` : "Already acknowledged";
}

/** Acknowledges with one press if the name of the responder is known. */
function AcknowledgeButton({ incident, pages }: { incident: Incident; pages: OnCallPage[] }): ReactElement {
  const openPages = pages.length;
  const name = useResponderName();
  const tenant = useTenant();
  const outcome = useRef("");
  const skippedPageId = useRef<string>(undefined);
  const showOutcome = (): string => {
    if (skippedPageId.current) setParams({ page: skippedPageId.current });
    return outcome.current;
  };
  const change = useChange(() => confirmation.set(showOutcome()));
  const path = incidentPath(incident.id);

  // The pages come first, so that an acknowledged incident never has a page of its own that still escalates.
  const acknowledge = (by: string) => async (): Promise<ApiRequest> => {
    const { acknowledged, skipped } = await acknowledgePages(incident, pages, by, tenant);

    // Another responder may have been faster, in which case the server changes nothing.
    const current = await fetchApi<Incident>({ path }, { tenant });
    outcome.current = describeOutcome(current.data, acknowledged.length);
    if (skipped.length > 0)
      outcome.current += `. Still open, with other alerts: ${pluralize(skipped.length, "page")}`;
    skippedPageId.current = skipped[0]?.id;
    return { path: `${path}/acknowledge`, method: "POST", json: { by } };
  };
  const dialog = (
    <ActionDialog
      title="Acknowledge the incident"
      submitLabel="Acknowledge"
      successMessage={showOutcome}
      request={acknowledge}
    >
      <p>
        This shows others that you handle the incident.
        {openPages > 0 &&
          ` It also stops the escalation of ${pluralize(openPages, "page")}, except any with other alerts.`}
      </p>
    </ActionDialog>
  );

  return (
    <ActionButton
      variant="primary"
      icon={Check}
      isPending={change.isPending}
      onPress={() => (name ? change.mutate(acknowledge(name), { onError: showFailure }) : showDialog(dialog))}
    >
      {incident.acknowledged_by === undefined ? "Acknowledge" : `Acknowledge ${pluralize(openPages, "page")}`}
    </ActionButton>
  );
}

function AssignDialog({ incident }: { incident: Incident }): ReactElement {
  const name = useResponderName();
  const [assignee, setAssignee] = useState(incident.assignee ?? name);
  const people = useApiOnce<OnCallStatus>(STATUS_REQUEST).response?.data.people ?? [];
  const path = `${incidentPath(incident.id)}/assignee`;

  return (
    <ActionDialog
      title="Assign the incident"
      submitLabel={incident.assignee && !assignee.trim() ? "Unassign" : "Assign"}
      request={(by) => ({ path, method: "PUT", json: { assignee: assignee.trim(), by } })}
    >
      <TextField
        label="Assignee"
        value={assignee}
        onChange={setAssignee}
        suggestions={[name, ...people.map((person) => person.name)].filter(Boolean)}
        validate={() => (incident.assignee || assignee.trim() ? undefined : "Enter a name.")}
        autoFocus={name !== ""}
      />
      <p className="secondary">The assignee is not notified.</p>
    </ActionDialog>
  );
}

function ResolveDialog({ incident }: { incident: Incident }): ReactElement {
  const [text, setText] = useState("");
  return (
    <ActionDialog
      title="Resolve the incident?"
      submitLabel="Resolve"
      successMessage="Incident resolved"
      request={(by) => ({ path: `${incidentPath(incident.id)}/resolve`, method: "POST", json: { text, by } })}
    >
      <p>
        If the problem persists, the next inspection reopens the incident. Pages stay active until their
        alerts stop firing.
      </p>
      <TextField label="Resolution" placeholder="Optional" value={text} onChange={setText} />
    </ActionDialog>
  );
}
