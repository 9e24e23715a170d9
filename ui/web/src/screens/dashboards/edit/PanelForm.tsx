// Edits a panel or a row, with a preview.

import { type ReactElement, useState } from "react";
import { Toggle } from "../../../components/Button";
import { SelectField, TextField } from "../../../components/inputs";
import { useDebounced } from "../../../lib/useDebounced";
import { DashboardPanel } from "../DashboardPanel";
import { upgradePanel } from "../model/legacy";
import { type PanelJson, REDUCING_TYPES } from "../model/schema";
import { VIEWS } from "../panels/registry";
import type { DashboardContext } from "../useDashboardContext";
import { CALCULATIONS, ChartFields } from "./ChartFields";
import { DisplayFields } from "./DisplayFields";
import { EditDialog, panelTypeName } from "./EditDialog";
import { toNamedOptions } from "./fields";
import { withInferredUnit } from "./fromRequest";
import { QueryFields } from "./QueryFields";
import "./panelForm.css";

const PREVIEW_DELAY_MS = 700;
const TYPE_OPTIONS = [...Object.keys(VIEWS), "text"].map((value) => ({ value, label: panelTypeName(value) }));

interface PanelFormProps {
  json: PanelJson;
  context: DashboardContext;
  onApply(panel: PanelJson): void;
  onClose(): void;
}

export function PanelForm({ json, context, onApply, onClose }: PanelFormProps): ReactElement {
  const [panel, setPanel] = useState(() => upgradePanel(json));
  const preview = useDebounced(panel, PREVIEW_DELAY_MS);
  const [hasChosenUnit, setHasChosenUnit] = useState(json.id !== undefined);
  const { type = "", options } = panel;
  const dialog = { onApply: () => onApply(panel), onClose };

  // The unit of a new panel follows its first query until the user chooses one.
  function update(change: PanelJson): void {
    const changed = { ...panel, ...change };
    const isUnitChanged = changed.fieldConfig?.defaults?.unit !== panel.fieldConfig?.defaults?.unit;
    if (isUnitChanged) setHasChosenUnit(true);

    setPanel(change.targets && !hasChosenUnit ? withInferredUnit(changed, context.dashboard) : changed);
  }

  const titleField = (
    <TextField label="Title" autoFocus value={panel.title ?? ""} onChange={(title) => update({ title })} />
  );
  const repeatField = (
    <TextField
      label="Repeat for variable"
      suggestions={context.dashboard.templating?.list?.map(({ name }) => name) ?? []}
      value={panel.repeat ?? ""}
      onChange={(repeat) => update({ repeat })}
    />
  );
  if (type === "row") {
    return (
      <EditDialog title="Row" {...dialog}>
        <div className="row wrap dashboard-fields">
          {titleField}
          {repeatField}
          <Toggle isSelected={!!panel.collapsed} onChange={(collapsed) => update({ collapsed })}>
            Collapsed
          </Toggle>
        </div>
      </EditDialog>
    );
  }

  return (
    <EditDialog title="Panel" isFullScreen {...dialog}>
      <div className="panel-form">
        <div className="stack">
          <div className="panel-form-preview">
            <DashboardPanel
              id="preview"
              json={preview}
              variables={context.variables}
              context={context}
              actions={false}
            />
          </div>
          {type === "text" ? (
            <TextField
              label="Markdown"
              rows={8}
              value={options?.content ?? ""}
              onChange={(content) => update({ options: { ...options, content } })}
            />
          ) : (
            <QueryFields panel={panel} dashboard={context.dashboard} onChange={update} />
          )}
        </div>
        <div className="stack">
          {titleField}
          <SelectField
            label="Panel type"
            options={TYPE_OPTIONS}
            value={type}
            onChange={(type) => update({ type })}
          />
          {type === "timeseries" && <ChartFields panel={panel} onChange={update} />}
          {REDUCING_TYPES.includes(type) && (
            <SelectField
              label="Value to show"
              options={toNamedOptions(CALCULATIONS)}
              value={options?.reduceOptions?.calcs?.[0] ?? "lastNotNull"}
              onChange={(id) =>
                update({ options: { ...options, reduceOptions: { ...options?.reduceOptions, calcs: [id] } } })
              }
            />
          )}
          {type !== "text" && (
            <DisplayFields
              config={panel.fieldConfig?.defaults ?? {}}
              onChange={(defaults) => update({ fieldConfig: { ...panel.fieldConfig, defaults } })}
            />
          )}
          {repeatField}
        </div>
      </div>
    </EditDialog>
  );
}
