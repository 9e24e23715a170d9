// The dialog that creates or edits a policy.

import { type ReactElement, useState } from "react";
import { useGuardedChange } from "../../api/concurrentEdits";
import type { PolicyReport } from "../../api/generated";
import { ChangeDialog } from "../../components/ChangeDialog";
import { TextField } from "../../components/inputs";
import { Section } from "../../components/Section";
import {
  NEW_POLICY_FIELDS,
  type PolicyFields,
  policyPath,
  toPolicyFields,
  toPolicySpec,
  validatePolicy,
} from "./policies";

interface PolicyFormProps {
  /** The policy to edit, or undefined to create one. */
  policy?: PolicyReport;
  /** The policies that a new one must not overwrite. */
  takenNames?: readonly string[];
  onClose(): void;
}

type FieldRenderer = (
  name: keyof PolicyFields,
  label: string,
  placeholder?: string,
  rows?: number,
) => ReactElement;

export function PolicyForm({ policy, takenNames = [], onClose }: PolicyFormProps): ReactElement {
  const [fields, setFields] = useState(() => (policy ? toPolicyFields(policy) : NEW_POLICY_FIELDS));
  // Saving must not restart a rollout that halted while the dialog was open.
  const [isRetry] = useState(policy?.state === "halted");
  const errors = validatePolicy(fields, takenNames);
  const field: FieldRenderer = (name, label, placeholder, rows) => (
    <TextField
      {...{ label, placeholder, rows }}
      value={fields[name]}
      onChange={(value) => setFields({ ...fields, [name]: value })}
      validate={() => errors[name]}
      autoFocus={name === "name"}
    />
  );
  const change = useGuardedChange(
    {
      path: policyPath(fields.name),
      params: { retry: isRetry ? "true" : undefined },
      method: "PUT",
      body: JSON.stringify(toPolicySpec(fields)),
    },
    policy && toPolicyFields(policy),
    toPolicyFields,
  );

  return (
    <ChangeDialog
      title={policy ? `Edit ${policy.name}` : "New policy"}
      submitLabel={isRetry ? "Save and retry" : "Save"}
      request={change}
      isWide
      onClose={onClose}
    >
      <div className="agents-form columns">
        <div className="stack">
          <Section title="Policy">
            <div className="agents-fields">
              {!policy && field("name", "Name")}
              {field("priority", "Priority (the highest wins)")}
            </div>
          </Section>
          <TargetFields field={field} />
        </div>
        <ContentFields field={field} />
      </div>
    </ChangeDialog>
  );
}

function TargetFields({ field }: { field: FieldRenderer }): ReactElement {
  return (
    <>
      <Section title="Selector">
        <div className="agents-fields">
          {field("service", "Service", "Any")}
          {field("environment", "Environment", "Any")}
          {field("minVersion", "Agent version at least", "Any")}
          {field("maxVersion", "Agent version below", "Any")}
        </div>
      </Section>
      <Section title="Rollout">
        <div className="agents-fields">
          {field("percent", "Percentage of agents")}
          {field("maxFailures", "Tolerated failures")}
          {field("silenceTimeout", "Silence timeout")}
          {field("observationPeriod", "Observation period")}
        </div>
        <p className="secondary">
          A change reaches this percentage of the selected agents at once. If more agents fail or fall silent
          than tolerated, the rollout halts and rolls back.
        </p>
      </Section>
    </>
  );
}

function ContentFields({ field }: { field: FieldRenderer }): ReactElement {
  return (
    <div className="stack">
      <Section title="For OpAMP agents">
        {field("body", "Configuration", "Sent to the agents unchanged", 7)}
        <div className="agents-fields">
          {field("contentType", "Content type", "Optional")}
          {field("fileName", "File name", "Optional")}
        </div>
      </Section>
      <Section title="For Jaeger remote samplers">
        {field("rate", "Sampling rate", "From 0 to 1")}
        {field("operations", "Rates by operation", "One per line, such as GET /health = 0", 3)}
        <p className="secondary">
          Most samplers send only their service name. They need a selector without an environment or versions,
          and a rollout to 100%.
        </p>
      </Section>
    </div>
  );
}
