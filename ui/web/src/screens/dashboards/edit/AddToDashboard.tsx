// Adds the query of a chart or a result to a dashboard.

import { type ReactElement, useContext, useState } from "react";
import type { ApiRequest } from "../../../api/client";
import { useApi } from "../../../api/useApi";
import { Select, TextField } from "../../../components/inputs";
import { openHref } from "../../../state/url";
import {
  type DashboardSummary,
  dashboardHref,
  dashboardRequest,
  newDashboard,
  type StoredDashboard,
  searchRequest,
} from "../api";
import { toClassic } from "../model/classic";
import { appendPanel, flattenPanels, withPanels } from "../model/layout";
import { type ApiReader, SaveDialog } from "../SaveDialog";
import { panelTypeName } from "./EditDialog";
import { queryText, suitableTypes, toPanel } from "./fromRequest";
import { OtherRequests } from "./otherRequests";

interface AddToDashboardProps {
  request: ApiRequest;
  title?: string;
  onClose(): void;
}

export default function AddToDashboard({ request, onClose, ...props }: AddToDashboardProps): ReactElement {
  const dashboards = useApi<DashboardSummary[]>(searchRequest()).response?.data ?? [];
  const others = useContext(OtherRequests);
  const types = suitableTypes(request);
  const [title, setTitle] = useState(props.title ?? "");
  const [type, setType] = useState(types[0]);
  const [uid, setUid] = useState("");
  const [newTitle, setNewTitle] = useState("");
  const options = [
    { value: "", label: "New dashboard" },
    ...dashboards.map(({ uid, title }) => ({ value: uid, label: title })),
  ];

  async function prepare(read: ApiReader) {
    const stored = uid ? await read<StoredDashboard>(dashboardRequest(uid)) : undefined;
    const base = stored ? toClassic(stored.dashboard) : newDashboard(newTitle);
    const panels = appendPanel(flattenPanels(base), toPanel([request, ...others], type, title));
    // The new panel belongs to the last row, which must not hide it.
    const lastRow = panels.findLast((panel) => panel.type === "row");
    const visible = panels.map((panel) => (panel === lastRow ? { ...panel, collapsed: false } : panel));
    return {
      dashboard: withPanels(base, visible),
      folderUid: stored?.meta.folderUid,
      message: `Added ${title}`,
    };
  }

  return (
    <SaveDialog
      title="Add to dashboard"
      submitLabel="Add"
      prepare={prepare}
      onSaved={(uid) => openHref(dashboardHref(uid))}
      onClose={onClose}
    >
      <pre className="code-block">{[request, ...others].map(queryText).join("\n")}</pre>
      <TextField label="Panel title" autoFocus value={title} onChange={setTitle} />
      <div className="row wrap">
        <Select
          label="Panel type"
          options={types.map((value) => ({ value, label: panelTypeName(value) }))}
          value={type}
          onChange={setType}
        />
        <Select label="Dashboard" options={options} value={uid} onChange={setUid} />
      </div>
      {!uid && <TextField label="Dashboard title" isRequired value={newTitle} onChange={setNewTitle} />}
    </SaveDialog>
  );
}
