// Edits the title, the defaults and the variables of a dashboard.

import { Plus, Trash2 } from "lucide-react";
import { type ReactElement, useState } from "react";
import { Button, IconButton, Toggle } from "../../../components/Button";
import { Select, TextField } from "../../../components/inputs";
import { parseDuration, parseTime } from "../../../lib/time";
import type { DashboardJson, VariableJson } from "../model/schema";
import { variableQuery } from "../model/variables";
import { EditDialog, toOptions } from "./EditDialog";

const TYPE_OPTIONS = toOptions(["query", "custom", "interval", "textbox", "constant"]);

interface SettingsFormProps {
  dashboard: DashboardJson;
  onApply(dashboard: DashboardJson): void;
  onClose(): void;
}

function validateTime(text: string): string | null {
  const isValid = text === "" || parseTime(text, Date.now(), "UTC") !== undefined;
  return isValid ? null : "Enter a time such as now-6h or now-1d/d.";
}

export function SettingsForm({ dashboard, onApply, onClose }: SettingsFormProps): ReactElement {
  const [draft, setDraft] = useState(dashboard);
  const update = (change: Partial<DashboardJson>): void => setDraft({ ...draft, ...change });
  const variables = draft.templating?.list ?? [];
  const setVariables = (list: VariableJson[]): void => update({ templating: { ...draft.templating, list } });

  return (
    <EditDialog title="Settings and variables" onApply={() => onApply(draft)} onClose={onClose}>
      <div className="row wrap dashboard-fields">
        <TextField label="Title" isRequired value={draft.title} onChange={(title) => update({ title })} />
        <TextField
          label="Start of the time range"
          placeholder="now-1h"
          value={draft.time?.from ?? ""}
          validate={validateTime}
          onChange={(from) => update({ time: { to: "now", ...draft.time, from } })}
        />
        <TextField
          label="End of the time range"
          placeholder="now"
          value={draft.time?.to ?? ""}
          validate={validateTime}
          onChange={(to) => update({ time: { ...draft.time, to } })}
        />
        <TextField
          label="Scrape interval"
          placeholder="Measured"
          value={draft.scrapeInterval ?? ""}
          validate={(text) => (text && !parseDuration(text) ? "Enter a duration such as 30s." : null)}
          onChange={(text) => update({ scrapeInterval: text || undefined })}
        />
      </div>
      {variables.map((variable, index) => (
        <VariableFields
          key={index}
          variable={variable}
          onChange={(change) => setVariables(variables.with(index, { ...variable, ...change }))}
          onRemove={() => setVariables(variables.toSpliced(index, 1))}
        />
      ))}
      <div className="row">
        <Button icon={Plus} onPress={() => setVariables([...variables, { name: "", type: "query" }])}>
          Add variable
        </Button>
      </div>
    </EditDialog>
  );
}

interface VariableFieldsProps {
  variable: VariableJson;
  onChange(change: Partial<VariableJson>): void;
  onRemove(): void;
}

function VariableFields({ variable, onChange, onRemove }: VariableFieldsProps): ReactElement {
  const { name, type, multi = false, includeAll = false, regex } = variable;
  const isQuery = type === "query";
  return (
    <div className="section">
      <div className="row wrap dashboard-fields">
        <TextField
          label="Variable name"
          isRequired
          pattern="[\w\-]+"
          value={name}
          onChange={(name) => onChange({ name })}
        />
        <Select
          label="Variable type"
          options={TYPE_OPTIONS}
          value={type}
          onChange={(type) => onChange({ type })}
        />
        <Toggle isSelected={multi} onChange={(multi) => onChange({ multi })}>
          Multiple values
        </Toggle>
        <Toggle isSelected={includeAll} onChange={(includeAll) => onChange({ includeAll })}>
          Include All
        </Toggle>
        <IconButton icon={Trash2} label={`Remove variable ${name}`} onPress={onRemove} />
      </div>
      <div className="row wrap dashboard-fields">
        <TextField
          label={isQuery ? "Variable query" : "Values"}
          placeholder={isQuery ? "label_values(up, job)" : "a, b, c"}
          value={variableQuery(variable)}
          onChange={(query) => onChange({ query })}
        />
        {isQuery && (
          <TextField
            label="Regular expression"
            value={regex ?? ""}
            onChange={(regex) => onChange({ regex })}
          />
        )}
      </div>
    </div>
  );
}
