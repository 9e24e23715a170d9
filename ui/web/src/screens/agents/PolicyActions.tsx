// The buttons with which an administrator changes policies.

import { Pencil, Percent, Plus, Trash2, Undo2 } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import type { PolicyReport } from "../../api/generated";
import { Button } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { TextField } from "../../components/inputs";
import { useIsAdmin } from "../../state/session";
import { setParams } from "../../state/url";
import { PolicyForm } from "./PolicyForm";
import { policyPath, validatePercent } from "./policies";

/** The dialog suggests the next of these percentages. */
const ROLLOUT_STEPS = [10, 25, 50, 100];

interface PolicyDialogProps {
  policy: PolicyReport;
  onClose(): void;
}

/** @param policies Undefined until the policies are loaded. */
export function NewPolicyButton({ policies }: { policies: readonly PolicyReport[] | undefined }): ReactNode {
  const [isOpen, setIsOpen] = useState(false);
  if (!useIsAdmin()) return null;
  return (
    <>
      <Button icon={Plus} isDisabled={!policies} onPress={() => setIsOpen(true)}>
        New policy
      </Button>
      {isOpen && (
        <PolicyForm takenNames={policies?.map(({ name }) => name)} onClose={() => setIsOpen(false)} />
      )}
    </>
  );
}

export function PolicyActions({ policy }: { policy: PolicyReport }): ReactElement {
  const [dialog, setDialog] = useState<"rollout" | "edit" | "rollback" | "delete">();
  if (!useIsAdmin()) return <p className="secondary">Changing a policy requires the admin permission.</p>;
  const props = { policy, onClose: () => setDialog(undefined) };
  return (
    <div className="row wrap">
      {policy.state === "rolling_out" && (
        <Button variant="primary" icon={Percent} onPress={() => setDialog("rollout")}>
          Raise percentage
        </Button>
      )}
      <Button icon={Pencil} onPress={() => setDialog("edit")}>
        {policy.halt ? "Edit and retry" : "Edit"}
      </Button>
      {!policy.halt && (
        <Button icon={Undo2} onPress={() => setDialog("rollback")}>
          Roll back
        </Button>
      )}
      <Button icon={Trash2} onPress={() => setDialog("delete")}>
        Delete
      </Button>
      {dialog === "rollout" && <RolloutDialog {...props} />}
      {dialog === "edit" && <PolicyForm {...props} />}
      {dialog === "rollback" && <RollbackDialog {...props} />}
      {dialog === "delete" && <DeleteDialog {...props} />}
    </div>
  );
}

function RolloutDialog({ policy: { name, spec, revision }, onClose }: PolicyDialogProps): ReactElement {
  const [percent, setPercent] = useState(
    String(ROLLOUT_STEPS.find((step) => step > spec.rollout.percent) ?? 100),
  );
  return (
    <ChangeDialog
      title={`Roll out ${name}`}
      submitLabel="Roll out"
      request={{ path: `${policyPath(name)}/rollout`, params: { percent: percent.trim() }, method: "POST" }}
      onClose={onClose}
    >
      <p>
        Revision {revision} now targets {spec.rollout.percent}% of the selected agents. A higher percentage
        only adds agents.
      </p>
      <TextField
        label="Percentage of agents"
        value={percent}
        onChange={setPercent}
        validate={validatePercent}
        autoFocus
      />
    </ChangeDialog>
  );
}

function RollbackDialog({
  policy: { name, revision, previous_revision },
  onClose,
}: PolicyDialogProps): ReactElement {
  return (
    <ChangeDialog
      title={`Roll back ${name}?`}
      submitLabel="Roll back"
      request={{ path: `${policyPath(name)}/rollback`, method: "POST" }}
      onClose={onClose}
    >
      <p>
        {previous_revision === null
          ? "The policy has no earlier revision that worked, so its agents get the next matching policy or keep their configuration."
          : `Agents with revision ${revision} return to revision ${previous_revision}.`}
      </p>
    </ChangeDialog>
  );
}

function DeleteDialog({ policy: { name }, onClose }: PolicyDialogProps): ReactElement {
  return (
    <ChangeDialog
      title={`Delete ${name}?`}
      submitLabel="Delete"
      request={{ path: policyPath(name), method: "DELETE" }}
      onSuccess={() => setParams({ details: "", policy: "" }, { replace: true })}
      onClose={onClose}
    >
      <p>Its agents get the next matching policy or keep their configuration. You cannot undo this.</p>
    </ChangeDialog>
  );
}
