// The buttons with which a responder acknowledges, assigns and resolves an incident.

import { Check, CircleCheck, UserRound } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { ApiRequest } from "../../api/client";
import type { Incident, OnCallPage, OnCallStatus } from "../../api/generated";
import { incidentPath } from "../../api/incidents";
import { STATUS_REQUEST } from "../../api/onCall";
import { useApiOnce } from "../../api/useApi";
import { useChange } from "../../components/ChangeDialog";
import { TextField } from "../../components/inputs";
import { pluralize } from "../../lib/format";
import { useTenant } from "../../state/session";
import { confirmation, showDialog } from "../on-call/dialogs";
import { showFailure } from "../on-call/PageActions";
import { ActionButton, ActionDialog, useResponderName } from "../on-call/responder";
import { acknowledgePages } from "./incidentPages";

const ACKNOWLEDGED_MESSAGE = "Incident acknowledged";

export function IncidentResponse(props: { incident: Incident; pages: readonly OnCallPage[] }): ReactElement {
  const { incident, pages } = props;
  const isOpen = incident.status === "open";
  const openPages = pages.filter(({ state }) => state === "open").length;
  const needsAcknowledgement = isOpen && (incident.acknowledged_by === undefined || openPages > 0);

  return (
    <>
      {needsAcknowledgement && <AcknowledgeButton incident={incident} openPages={openPages} />}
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

/** Acknowledges with one press if the name of the responder is known. */
function AcknowledgeButton({ incident, openPages }: { incident: Incident; openPages: number }): ReactElement {
  const name = useResponderName();
  const tenant = useTenant();
  const change = useChange(() => confirmation.set(ACKNOWLEDGED_MESSAGE));

  // The pages come first, so that an acknowledged incident never has a page that still escalates.
  const acknowledge = (by: string) => async (): Promise<ApiRequest> => {
    await acknowledgePages(incident, by, tenant);
    return { path: `${incidentPath(incident.id)}/acknowledge`, method: "POST", json: { by } };
  };
  const dialog = (
    <ActionDialog
      title="Acknowledge the incident"
      submitLabel="Acknowledge"
      successMessage={ACKNOWLEDGED_MESSAGE}
      request={acknowledge}
    >
      <p>
        This shows others that you handle the incident.
        {openPages > 0 && ` It also stops the escalation of ${pluralize(openPages, "page")}.`}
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
      Acknowledge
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
