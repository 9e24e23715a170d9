// Turns a stored dashboard into the classic model that the UI shows and edits.

import { type DashboardJson, type PanelJson, withoutNulls } from "./schema";
import { type DashboardV2, fromSchemaV2 } from "./schemaV2";

function isSchemaV2(json: DashboardJson | DashboardV2): json is DashboardV2 {
  return "elements" in json && !!json.elements;
}

/** Replaces the references to library panels with the copies that an exported file contains. */
function inlineLibraryPanels(dashboard: DashboardJson): DashboardJson {
  const elements = Object.values(dashboard.__elements ?? {});
  if (elements.length === 0 || !dashboard.panels) return dashboard;

  function inline(panel: PanelJson): PanelJson {
    if (panel?.panels) return { ...panel, panels: panel.panels.map(inline) };
    const model = panel?.libraryPanel && elements.find(({ uid }) => uid === panel.libraryPanel?.uid)?.model;
    return model
      ? { ...panel, ...model, id: panel.id, gridPos: panel.gridPos, libraryPanel: undefined }
      : panel;
  }
  return { ...dashboard, panels: dashboard.panels.map(inline) };
}

export function toClassic(stored: DashboardJson | DashboardV2): DashboardJson {
  return inlineLibraryPanels(isSchemaV2(stored) ? fromSchemaV2(withoutNulls(stored)) : stored);
}
