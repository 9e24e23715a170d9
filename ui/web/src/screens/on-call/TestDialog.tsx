// The dialogs that send a test notification and show the result of each integration.

import { CircleAlert, CircleCheck } from "lucide-react";
import type { ReactElement } from "react";
import type { ReceiverTestReport, ReceiverTestResult } from "../../api/generated";
import { ON_CALL_PATH } from "../../api/onCall";
import { ModalDialog } from "../../components/Overlay";
import { Badge } from "../../components/status";
import { capitalize } from "../../lib/format";
import { closeDialog, showDialog } from "./dialogs";
import { ActionDialog } from "./responder";

export type TestTarget = { receiver: string } | { person: string };

export function TestDialog({ name, target }: { name: string; target: TestTarget }): ReactElement {
  return (
    <ActionDialog<ReceiverTestReport>
      title={`Send a test to ${name}?`}
      submitLabel="Send test"
      request={(by) => ({ path: `${ON_CALL_PATH}/test`, method: "POST", json: { ...target, by } })}
      onSuccess={({ results }) => showDialog(<TestResults name={name} results={results} />)}
    >
      <p>
        Every integration sends a real notification, which may ring a phone or open an incident in PagerDuty.
      </p>
    </ActionDialog>
  );
}

function TestResults({
  name,
  results,
}: {
  name: string;
  results: readonly ReceiverTestResult[];
}): ReactElement {
  return (
    <ModalDialog title={`Test results for ${name}`} onClose={closeDialog}>
      <ul className="on-call stack">
        {results.length === 0 && <li>No integration is configured, so nothing was sent.</li>}
        {results.map(({ receiver, integration, error }) => (
          <li key={`${receiver}/${integration}`} className="section">
            <div className="row wrap">
              <Badge tone={error ? "error" : "ok"} icon={error ? CircleAlert : CircleCheck}>
                {error ? "Failed" : "Delivered"}
              </Badge>
              <strong>{receiver}</strong>
              <code>{integration}</code>
            </div>
            {error && <p>{capitalize(error)}</p>}
          </li>
        ))}
      </ul>
    </ModalDialog>
  );
}
