// The list of dashboards, from which they are imported, created, deleted and restored.

import { LayoutGrid, Plus, Trash2, Undo2, Upload } from "lucide-react";
import { type ReactElement, useState } from "react";
import { FileTrigger } from "react-aria-components";
import { useApi } from "../../api/useApi";
import { Button, IconButton } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { SearchInput, SegmentedControl, TextField } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState } from "../../components/status";
import { openHref, screenHref, setParams, useChoiceParam, useParam } from "../../state/url";
import {
  type DashboardSummary,
  dashboardHref,
  dashboardRequest,
  newDashboard,
  reloadDashboards,
  searchRequest,
  useCanEditDashboards,
} from "./api";
import { parseDashboard } from "./model/schema";
import { SaveDialog } from "./SaveDialog";
import { RestoreDialog } from "./Versions";

const VIEWS = [
  { value: "current", label: "Current" },
  { value: "deleted", label: "Recently deleted" },
] as const;

export default function DashboardsScreen(): ReactElement {
  const view = useChoiceParam("view", ["current", "deleted"]);
  const filter = useParam("q");
  const canEdit = useCanEditDashboards();
  const [dialog, setDialog] = useState<"import" | "new">();
  const close = (): void => setDialog(undefined);

  const toolbar = (
    <>
      <SearchInput
        label="Search dashboards"
        value={filter}
        onChange={(q) => setParams({ q }, { replace: true })}
      />
      <SegmentedControl
        label="Dashboards to list"
        options={VIEWS}
        value={view}
        onChange={(view) => setParams({ view })}
      />
      <span className="fill" />
      <Button icon={Upload} isDisabled={!canEdit} onPress={() => setDialog("import")}>
        Import
      </Button>
      <Button icon={Plus} variant="primary" isDisabled={!canEdit} onPress={() => setDialog("new")}>
        New dashboard
      </Button>
    </>
  );
  return (
    <Screen title="Dashboards" hasHeading toolbar={toolbar}>
      <DashboardList key={view} isDeleted={view === "deleted"} filter={filter} />
      {dialog === "import" && <ImportDialog onClose={close} />}
      {dialog === "new" && <NewDialog onClose={close} />}
    </Screen>
  );
}

function DashboardList({ isDeleted, filter }: { isDeleted: boolean; filter: string }): ReactElement {
  const query = useApi<DashboardSummary[]>(searchRequest(isDeleted));
  const canEdit = useCanEditDashboards();
  const [chosen, setChosen] = useState<DashboardSummary>();
  const [restored, setRestored] = useState<DashboardSummary>();

  const rows = (query.response?.data ?? []).filter(({ title, folderTitle, tags }) =>
    [title, folderTitle, tags].join(" ").toLowerCase().includes(filter.trim().toLowerCase()),
  );
  const columns: TableColumn<DashboardSummary>[] = [
    {
      header: "Title",
      width: "minmax(160px, 2fr)",
      sortValue: ({ title }) => title,
      render: ({ uid, title }) => (isDeleted ? title : <Link href={() => dashboardHref(uid)}>{title}</Link>),
    },
    {
      header: "Folder",
      width: "1fr",
      isOptional: true,
      sortValue: (row) => row.folderTitle,
      render: (row) => row.folderTitle,
    },
    { header: "Tags", width: "1fr", isOptional: true, render: ({ tags }) => tags?.join(", ") },
    {
      header: "Actions",
      width: "72px",
      render: (row) => (
        <div className="row">
          {isDeleted && (
            <IconButton
              isSmall
              icon={Undo2}
              label={`Restore ${row.title}`}
              isDisabled={!canEdit}
              onPress={() => setRestored(row)}
            />
          )}
          <IconButton
            isSmall
            icon={Trash2}
            label={`Delete ${row.title}`}
            isDisabled={!canEdit}
            onPress={() => setChosen(row)}
          />
        </div>
      ),
    },
  ];
  const hint = isDeleted
    ? "Deleted dashboards stay here for 30 days."
    : "Import a Grafana dashboard, or create a new one.";

  return (
    <>
      <QueryPanel
        title={isDeleted ? "Recently deleted" : "All dashboards"}
        query={query}
        isFlush
        className="fill"
      >
        {() =>
          rows.length === 0 ? (
            <EmptyState icon={LayoutGrid} title={filter ? "No matching dashboards" : "No dashboards"}>
              {hint}
            </EmptyState>
          ) : (
            <DataTable
              label="Dashboards"
              columns={columns}
              rows={rows}
              rowKey={({ uid }) => uid}
              sortParam="sort"
            />
          )
        }
      </QueryPanel>
      {restored && (
        <RestoreDialog
          uid={restored.uid}
          title={restored.title}
          folderUid={restored.folderUid}
          onClose={() => setRestored(undefined)}
        />
      )}
      {chosen && (
        <ChangeDialog
          title="Delete dashboard"
          submitLabel="Delete"
          request={{
            ...dashboardRequest(chosen.uid),
            method: "DELETE",
            params: { permanent: String(isDeleted) },
          }}
          onSuccess={reloadDashboards}
          onClose={() => setChosen(undefined)}
        >
          <p>
            Delete {chosen.title}?{" "}
            {isDeleted
              ? "It cannot be restored afterwards."
              : 'You can restore it from "Recently deleted" for 30 days.'}
          </p>
        </ChangeDialog>
      )}
    </>
  );
}

function ImportDialog({ onClose }: { onClose(): void }): ReactElement {
  const [pasted, setPasted] = useState("");
  const [file, setFile] = useState<File>();
  return (
    <SaveDialog
      title="Import dashboard"
      submitLabel="Import"
      prepare={async () => ({
        dashboard: parseDashboard(file ? await file.text() : pasted),
        message: "Imported",
      })}
      conflictText="A dashboard with this UID exists."
      onSaved={(uid) => openHref(dashboardHref(uid))}
      onClose={onClose}
    >
      <div className="row">
        <FileTrigger acceptedFileTypes={[".json"]} onSelect={(files) => setFile(files?.[0])}>
          <Button icon={Upload}>Choose a file</Button>
        </FileTrigger>
        <span className="truncate">{file?.name}</span>
      </div>
      {!file && (
        <TextField label="Or paste Grafana's JSON" rows={10} isRequired value={pasted} onChange={setPasted} />
      )}
    </SaveDialog>
  );
}

function NewDialog({ onClose }: { onClose(): void }): ReactElement {
  const [title, setTitle] = useState("");
  return (
    <SaveDialog
      title="New dashboard"
      submitLabel="Create"
      prepare={async () => ({ dashboard: newDashboard(title) })}
      onSaved={(uid) => openHref(screenHref("dashboard", { uid, edit: 1 }))}
      onClose={onClose}
    >
      <TextField label="Title" autoFocus isRequired value={title} onChange={setTitle} />
    </SaveDialog>
  );
}
