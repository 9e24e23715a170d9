// Edits a copy of a dashboard. Each change replaces single fields, so everything else in the JSON is preserved.

import { Copy, Pencil, Plus, Settings, Trash2 } from "lucide-react";
import { type ReactElement, useMemo, useState } from "react";
import GridLayout, { type Layout } from "react-grid-layout";
import { Button, IconButton } from "../../../components/Button";
import { TextField } from "../../../components/inputs";
import { Screen } from "../../../components/Screen";
import { useElementSize } from "../../../lib/useElementSize";
import { useUnsavedEdits } from "../../../state/unsavedEdits";
import { setParams } from "../../../state/url";
import type { StoredDashboard } from "../api";
import { DashboardPanel } from "../DashboardPanel";
import {
  appendPanel,
  flattenPanels,
  GRID_COLUMNS,
  GRID_GAP,
  positionOf,
  ROW_HEIGHT,
  withPanels,
} from "../model/layout";
import type { PanelJson } from "../model/schema";
import { SaveDialog } from "../SaveDialog";
import { type DashboardContext, useDashboardContext } from "../useDashboardContext";
import { VariableBar } from "../VariableBar";
import { AUTO_LEGEND } from "./fromRequest";
import { PanelForm } from "./PanelForm";
import { SettingsForm } from "./SettingsForm";

const GRID_CONFIG = {
  cols: GRID_COLUMNS,
  rowHeight: ROW_HEIGHT,
  margin: [GRID_GAP, GRID_GAP],
  containerPadding: [0, 0],
} as const;
// The library prevents text selection with an inline style sheet, which the content security policy blocks.
const DRAG_CONFIG = { handle: ".panel-header", cancel: "button", enableUserSelectHack: false };
const RESIZE_CONFIG = { enableUserSelectHack: false };

const NEW_PANEL: PanelJson = {
  type: "timeseries",
  title: "",
  fieldConfig: { defaults: { unit: "short" } },
  targets: [{ refId: "A", expr: "", legendFormat: AUTO_LEGEND }],
};
const NEW_ROW: PanelJson = { type: "row", title: "", gridPos: { x: 0, y: 0, w: GRID_COLUMNS, h: 1 } };

export default function DashboardEditor({ stored }: { stored: StoredDashboard }): ReactElement {
  const [settings, setSettings] = useState(stored.dashboard);
  const [savedPanels] = useState(() => flattenPanels(stored.dashboard));
  const [panels, setPanels] = useState(savedPanels);
  const [edited, setEdited] = useState<PanelJson>();
  const [dialog, setDialog] = useState<"settings" | "save">();
  const [message, setMessage] = useState("");
  const dashboard = useMemo(() => withPanels(settings, panels), [settings, panels]);
  const context = useDashboardContext(dashboard);
  const closeDialog = (): void => setDialog(undefined);

  const isChanged = settings !== stored.dashboard || panels !== savedPanels;
  const edits = useUnsavedEdits({
    hasEdits: () => isChanged,
    close: () => setParams({ edit: undefined }),
    identityParams: ["uid", "version", "edit"],
  });

  function applyPanel(panel: PanelJson): void {
    const index = edited ? panels.indexOf(edited) : -1;
    setPanels(index < 0 ? appendPanel(panels, panel) : panels.with(index, panel));
  }

  const toolbar = (
    <>
      <span className="fill" />
      <Button icon={Plus} onPress={() => setEdited(NEW_PANEL)}>
        Add panel
      </Button>
      <Button icon={Plus} onPress={() => setEdited(NEW_ROW)}>
        Add row
      </Button>
      <Button icon={Settings} onPress={() => setDialog("settings")}>
        Settings and variables
      </Button>
      <Button onPress={edits.confirmClose}>Close editor</Button>
      <Button variant="primary" isDisabled={!isChanged} onPress={() => setDialog("save")}>
        Save
      </Button>
    </>
  );
  return (
    <Screen title={dashboard.title} hasHeading toolbar={toolbar}>
      {context && <VariableBar context={context} />}
      {context && <EditableGrid {...{ panels, context }} onChange={setPanels} onEdit={setEdited} />}
      {context && edited && (
        <PanelForm
          json={edited}
          context={context}
          onApply={applyPanel}
          onClose={() => setEdited(undefined)}
        />
      )}
      {dialog === "settings" && (
        <SettingsForm dashboard={settings} onApply={setSettings} onClose={closeDialog} />
      )}
      {dialog === "save" && (
        <SaveDialog
          title="Save dashboard"
          submitLabel="Save"
          prepare={async () => ({ dashboard, message, folderUid: stored.meta.folderUid })}
          onSaved={edits.close}
          onClose={closeDialog}
        >
          <TextField
            label="Description of the change (optional)"
            autoFocus
            value={message}
            onChange={setMessage}
          />
        </SaveDialog>
      )}
    </Screen>
  );
}

interface EditableGridProps {
  panels: PanelJson[];
  context: DashboardContext;
  onChange(panels: PanelJson[]): void;
  onEdit(panel: PanelJson): void;
}

function EditableGrid({ panels, context, onChange, onEdit }: EditableGridProps): ReactElement {
  const [ref, { width }] = useElementSize();
  const layout = useMemo(
    () =>
      panels.map((panel, index) => ({
        ...positionOf(panel),
        i: String(index),
        isResizable: panel.type !== "row",
      })),
    [panels],
  );

  function move(moved: Layout): void {
    const positions = new Map(moved.map(({ i, x, y, w, h }) => [Number(i), { x, y, w, h }]));
    onChange(
      panels.map((panel, index) => ({
        ...panel,
        gridPos: { ...positionOf(panel), ...panel.gridPos, ...positions.get(index) },
      })),
    );
  }

  function renderItem(panel: PanelJson, index: number): ReactElement {
    const name = String(panel.title || "panel");
    const actions = (
      <>
        <IconButton isSmall icon={Pencil} label={`Edit ${name}`} onPress={() => onEdit(panel)} />
        <IconButton
          isSmall
          icon={Copy}
          label={`Duplicate ${name}`}
          onPress={() => onChange(appendPanel(panels, panel))}
        />
        <IconButton
          isSmall
          icon={Trash2}
          label={`Remove ${name}`}
          onPress={() => onChange(panels.toSpliced(index, 1))}
        />
      </>
    );
    return (
      <div key={index}>
        {panel.type === "row" ? (
          <div className="panel-header dashboard-editor-row">
            <strong className="fill truncate">{name}</strong>
            {actions}
          </div>
        ) : (
          // The key keeps the result of a removed panel from appearing in the panel that takes its index.
          <DashboardPanel
            key={panels.length}
            id={String(index)}
            json={panel}
            variables={context.variables}
            {...{ context, actions }}
          />
        )}
      </div>
    );
  }

  return (
    <div ref={ref}>
      {width > 0 && (
        <GridLayout
          className="dashboard-editor"
          {...{ width, layout }}
          gridConfig={GRID_CONFIG}
          dragConfig={DRAG_CONFIG}
          resizeConfig={RESIZE_CONFIG}
          onDragStop={move}
          onResizeStop={move}
        >
          {panels.map(renderItem)}
        </GridLayout>
      )}
    </div>
  );
}
