// The dialog that creates or edits an SLO.

import { type ComponentProps, type ReactElement, useState } from "react";
import { useServices } from "../../api/catalog";
import { useGuardedChange } from "../../api/concurrentEdits";
import type { EntityList, Slo } from "../../api/generated";
import { useApiOnce } from "../../api/useApi";
import { ChangeDialog } from "../../components/ChangeDialog";
import { SegmentedControl, TextField } from "../../components/inputs";
import { useTimeRange } from "../../state/timeRange";
import { type SloFields, sloPath, suggestName, toSloDefinition, toSloFields, validateSlo } from "./slos";

const SOURCE_OPTIONS = [
  { value: "service", label: "Requests of a service" },
  { value: "promql", label: "PromQL queries" },
] as const;

interface SloFormProps {
  /** With a name, the form edits that SLO. */
  initialFields: SloFields;
  /** The SLOs that a new one must not overwrite. */
  takenNames?: readonly string[];
  onSuccess?(slo: Slo): void;
  onClose(): void;
}

/** Returns the names of all services, and those of the endpoints of the entered service. */
function useSuggestions({ service, namespace, environment }: SloFields): {
  services: string[];
  endpoints: string[];
} {
  const services = useServices(useTimeRange()).response?.data.services.map((item) => item.service) ?? [];
  const params = { kind: "endpoint", service, namespace, environment };
  const query = useApiOnce<EntityList>(
    services.includes(service) ? { path: "/api/v1/entities", params } : undefined,
  );
  const endpoints = query.response?.data.entities.filter(({ parent }) => parent === service) ?? [];
  return { services, endpoints: endpoints.map(({ name }) => name) };
}

export function SloForm({ initialFields, takenNames = [], onSuccess, onClose }: SloFormProps): ReactElement {
  const [fields, setFields] = useState(initialFields);
  const { services, endpoints } = useSuggestions(fields);
  const isNew = initialFields.name === "";
  const isPromql = fields.source === "promql";
  const suggestedName = suggestName(fields, takenNames);
  const errors = validateSlo(fields, takenNames);

  const field = (
    name: keyof SloFields,
    label: string,
    props?: Partial<ComponentProps<typeof TextField>>,
  ): ReactElement => (
    <TextField
      {...props}
      key={name}
      label={label}
      value={fields[name]}
      onChange={(value) => setFields({ ...fields, [name]: value })}
      validate={() => errors[name]}
    />
  );

  const change = useGuardedChange(
    {
      path: sloPath(fields.name.trim() || suggestedName),
      method: "PUT",
      isCreateOnly: isNew,
      json: toSloDefinition(fields),
    },
    isNew ? undefined : initialFields,
    toSloFields,
  );

  return (
    <ChangeDialog<Slo>
      title={isNew ? "New SLO" : `Edit ${fields.name}`}
      submitLabel={isNew ? "Create" : "Save"}
      request={change}
      className="slo-form"
      onSuccess={onSuccess}
      onClose={onClose}
    >
      <SegmentedControl
        label="Counted events"
        options={SOURCE_OPTIONS}
        value={fields.source}
        onChange={(source) => setFields({ ...fields, source })}
      />
      {isPromql && [
        field("bad_query", "Bad events", { rows: 2, placeholder: "sum(increase(errors_total[$window]))" }),
        field("total_query", "All events", {
          rows: 2,
          placeholder: "sum(increase(requests_total[$window]))",
        }),
      ]}
      <div className="slo-fields">
        {field("service", "Service", { suggestions: services, placeholder: isPromql ? "Optional" : "" })}
        {!isPromql && field("endpoint", "Endpoint", { suggestions: endpoints, placeholder: "All" })}
      </div>
      <div className="slo-fields">
        {field("namespace", "Namespace", { placeholder: "Any" })}
        {field("environment", "Environment", { placeholder: "Any" })}
      </div>
      <div className="slo-fields">
        {field("objective", "Objective (%)")}
        {field("period", "Period", { suggestions: ["7d", "28d", "30d", "90d"] })}
        {!isPromql && field("latency_threshold", "Latency threshold", { placeholder: "Such as 300ms" })}
      </div>
      {!isPromql && (
        <p className="secondary">A request is bad if it fails or exceeds the optional latency threshold.</p>
      )}
      {isNew && field("name", "Name", { placeholder: suggestedName })}
      {field("description", "Description", { placeholder: "Optional" })}
    </ChangeDialog>
  );
}
