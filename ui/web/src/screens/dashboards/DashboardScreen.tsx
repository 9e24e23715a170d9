// A dashboard, one of its previous versions, or its editor.

import { ChevronDown, ChevronRight, Download, History, LayoutGrid, Pencil } from "lucide-react";
import { type ReactElement, type ReactNode, useEffect, useMemo, useState } from "react";
import { useApiOnce } from "../../api/useApi";
import { ComparisonSelect } from "../../charts/comparison";
import { Button } from "../../components/Button";
import { QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { Badge, EmptyState, Notice } from "../../components/status";
import { downloadFile } from "../../lib/browser";
import { lazyComponent } from "../../lib/lazyComponent";
import { isTimeZone } from "../../lib/time";
import { LOCAL_TIME_ZONE } from "../../state/timeRange";
import { setParams, useParam, useParamList } from "../../state/url";
import { dashboardRequest, type StoredDashboard, useCanEditDashboards } from "./api";
import { DashboardPanel } from "./DashboardPanel";
import { toClassic } from "./model/classic";
import { interpolate } from "./model/interpolate";
import { placePanels, type Repetition, repeat, type Section, toSections } from "./model/layout";
import type { DashboardJson } from "./model/schema";
import { type DashboardContext, useDashboardContext } from "./useDashboardContext";
import { VariableBar } from "./VariableBar";
import { RestoreDialog, VersionsDialog } from "./Versions";
import "./dashboards.css";
import "./panels/panels.css";

const DashboardEditor = lazyComponent(() => import("./edit/DashboardEditor"));

export default function DashboardScreen(): ReactElement {
  const uid = useParam("uid");
  const version = useParam("version");
  return <LoadedDashboard key={`${uid} ${version}`} uid={uid} version={version} />;
}

function LoadedDashboard({ uid, version }: { uid: string; version: string }): ReactNode {
  const current = useApiOnce<StoredDashboard>(dashboardRequest(uid));
  const previous = useApiOnce<{ data: DashboardJson }>(
    version ? dashboardRequest(uid, `/versions/${Number(version)}`) : undefined,
  );
  const stored = current.response?.data;
  const original = version ? previous.response?.data.data : stored?.dashboard;
  const dashboard = useMemo(() => original && toClassic(original), [original]);
  const hasRange = useSavedRange(dashboard);
  const isEditing = useParam("edit") !== "" && !version;

  if (!stored || !original || !dashboard || !hasRange) {
    return (
      <Screen title="Dashboard">
        <QueryResult query={current} supportingQueries={[previous]}>
          {() => <div aria-busy={!previous.error} />}
        </QueryResult>
      </Screen>
    );
  }
  if (isEditing && !stored.meta.provisioned) return <DashboardEditor stored={{ ...stored, dashboard }} />;
  return <DashboardView {...{ uid, version, dashboard, original }} meta={stored.meta} />;
}

/** Selects the dashboard's time range and zone once, unless the URL has a range. Returns whether that has happened. */
function useSavedRange(dashboard: DashboardJson | undefined): boolean {
  const [isApplied, setIsApplied] = useState(false);
  const hasOwnRange = useParam("from") !== "";
  const ownZone = useParam("tz");
  useEffect(() => {
    if (!dashboard || isApplied) return;
    const { from = "", to = "now" } = dashboard.time ?? {};
    const savedZone = String(dashboard.timezone).replace(/^utc$/, "UTC");
    const tz = ownZone || (isTimeZone(savedZone) && savedZone !== LOCAL_TIME_ZONE ? savedZone : undefined);
    // The time picker reports a range that is invalid.
    if (!hasOwnRange && from) setParams({ from, to: to === "now" ? undefined : to, tz }, { replace: true });
    setIsApplied(true);
  }, [dashboard, isApplied, hasOwnRange, ownZone]);
  return isApplied;
}

interface DashboardViewProps extends StoredDashboard {
  uid: string;
  version: string;
  /** The stored JSON, before its conversion to the classic model. */
  original: object;
}

function DashboardView(props: DashboardViewProps): ReactElement {
  const { uid, version, dashboard, original, meta } = props;
  const context = useDashboardContext(dashboard);
  const sections = useMemo(() => toSections(dashboard), [dashboard]);
  const canEdit = useCanEditDashboards() && !meta.provisioned;
  const [dialog, setDialog] = useState<"versions" | "restore">();
  const close = (): void => setDialog(undefined);
  const exportJson = (): void => downloadFile(`${uid}.json`, new Blob([JSON.stringify(original, null, 2)]));

  const toolbar = (
    <>
      {meta.provisioned && <Badge>Provisioned, read-only</Badge>}
      <span className="fill" />
      <ComparisonSelect />
      <Button icon={Download} onPress={exportJson}>
        Export
      </Button>
      {!meta.provisioned && (
        <Button icon={History} onPress={() => setDialog("versions")}>
          Versions
        </Button>
      )}
      {canEdit && !version && (
        <Button icon={Pencil} onPress={() => setParams({ edit: 1 })}>
          Edit
        </Button>
      )}
    </>
  );
  return (
    <Screen title={dashboard.title} hasHeading toolbar={toolbar}>
      {version && (
        <Notice
          action={canEdit && <Button onPress={() => setDialog("restore")}>Restore this version</Button>}
        >
          This is version {version}.
        </Notice>
      )}
      {context ? <VariableBar context={context} /> : <div className="skeleton" aria-busy />}
      {context &&
        sections.flatMap((section, index) =>
          repeat(section.row, { key: String(index), variables: context.variables }).map((repetition) => (
            <SectionGrid key={repetition.key} {...{ section, repetition, context }} />
          )),
        )}
      {sections.length === 0 && (
        <EmptyState icon={LayoutGrid} title="No panels">
          Edit the dashboard, or choose "Add to dashboard" in the menu of any chart.
        </EmptyState>
      )}
      {dialog === "versions" && <VersionsDialog uid={uid} onClose={close} />}
      {dialog === "restore" && (
        <RestoreDialog
          {...{ uid, version }}
          title={dashboard.title}
          folderUid={meta.folderUid}
          onClose={close}
        />
      )}
    </Screen>
  );
}

function SectionGrid(props: {
  section: Section;
  repetition: Repetition;
  context: DashboardContext;
}): ReactElement {
  const { section, repetition, context } = props;
  const { row, panels } = section;
  // The URL lists the rows whose state differs from the saved one.
  const toggled = useParamList("row");
  const isToggled = toggled.includes(repetition.key);
  const isCollapsed = !!row?.collapsed !== isToggled;
  const others = toggled.filter((key) => key !== repetition.key);
  const toggle = (): void =>
    setParams({ row: isToggled ? others : [...others, repetition.key] }, { replace: true });

  return (
    <div className="dashboard-section">
      {row && !row.hideHeader && (
        <Button
          variant="quiet"
          icon={isCollapsed ? ChevronRight : ChevronDown}
          aria-expanded={!isCollapsed}
          onPress={toggle}
        >
          {interpolate(row.title, repetition.variables) || "Row"}
        </Button>
      )}
      {!isCollapsed && (
        <div className="dashboard-grid">
          {placePanels(panels, repetition).map(({ key, panel, variables, position: { x, y, w, h } }) => (
            <div
              key={key}
              style={{
                gridColumn: `${x + 1} / span ${w}`,
                gridRow: `${y + 1} / span ${h}`,
                ["--rows" as string]: h,
              }}
            >
              <DashboardPanel id={key} json={panel} variables={variables} context={context} />
            </div>
          ))}
        </div>
      )}
    </div>
  );
}
