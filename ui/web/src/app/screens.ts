// The screens of the UI. Each is loaded on first use.

import {
  Bell,
  Box,
  Boxes,
  ChartLine,
  ChartNoAxesGantt,
  Crosshair,
  Database,
  Flame,
  Gauge,
  Layers,
  LayoutDashboard,
  LayoutGrid,
  Logs,
  type LucideIcon,
  RadioTower,
  ScanSearch,
  Server,
  Siren,
  TriangleAlert,
  Waypoints,
} from "lucide-react";
import { type LazyComponent, lazyComponent } from "../lib/lazyComponent";
import type { ScreenName } from "../state/url";

export const NAVIGATION_GROUPS = ["Monitor", "Catalog", "Explore", "Manage"] as const;

export interface ScreenDefinition {
  label: string;
  icon: LucideIcon;
  component: LazyComponent<object>;
  /** The section of the navigation. Every screen without a parent needs one. */
  group?: (typeof NAVIGATION_GROUPS)[number];
  /** The screen that leads to this one. Only screens without a parent are in the navigation. */
  parent?: ScreenName;
  /** Whether the screen refreshes itself while it shows the present. */
  isLive: boolean;
  hasTimeRange: boolean;
  /** Whether the selected environment filters the screen. Query screens only follow their visible query. */
  hasEnvironment?: boolean;
  /** The content that is not federated, as the subject of a `LocalDataNotice`. */
  localData?: string;
}

export const SCREENS: Record<ScreenName, ScreenDefinition> = {
  overview: {
    label: "Overview",
    icon: LayoutDashboard,
    group: "Monitor",
    component: lazyComponent(() => import("../screens/overview/OverviewScreen")),
    isLive: true,
    hasTimeRange: true,
    hasEnvironment: true,
  },
  incidents: {
    label: "Incidents",
    icon: TriangleAlert,
    group: "Monitor",
    component: lazyComponent(() => import("../screens/incidents/IncidentsScreen")),
    isLive: true,
    hasTimeRange: false,
    hasEnvironment: true,
  },
  incident: {
    label: "Incident",
    icon: TriangleAlert,
    component: lazyComponent(() => import("../screens/incidents/IncidentScreen")),
    parent: "incidents",
    isLive: true,
    hasTimeRange: false,
  },
  alerts: {
    label: "Alerts",
    icon: Bell,
    group: "Monitor",
    component: lazyComponent(() => import("../screens/alerts/AlertsScreen")),
    isLive: true,
    hasTimeRange: false,
    localData: "Alerts and rules",
  },
  investigate: {
    label: "Investigate",
    icon: ScanSearch,
    component: lazyComponent(() => import("../screens/investigate/InvestigateScreen")),
    parent: "alerts",
    isLive: true,
    hasTimeRange: true,
    hasEnvironment: true,
  },
  slos: {
    label: "SLOs",
    icon: Gauge,
    group: "Monitor",
    component: lazyComponent(() => import("../screens/slos/SlosScreen")),
    // The figures cover weeks of data, so they reload only on request.
    isLive: false,
    hasTimeRange: false,
  },
  slo: {
    label: "SLO",
    icon: Gauge,
    component: lazyComponent(() => import("../screens/slos/SloScreen")),
    parent: "slos",
    isLive: false,
    hasTimeRange: false,
  },
  "on-call": {
    label: "On-call",
    icon: Siren,
    group: "Monitor",
    component: lazyComponent(() => import("../screens/on-call/OnCallScreen")),
    isLive: true,
    hasTimeRange: false,
    localData: "Pages, silences and schedules",
  },
  services: {
    label: "Services",
    icon: Boxes,
    group: "Catalog",
    component: lazyComponent(() => import("../screens/services/ServicesScreen")),
    isLive: true,
    hasTimeRange: true,
    hasEnvironment: true,
  },
  service: {
    label: "Service",
    icon: Box,
    component: lazyComponent(() => import("../screens/services/ServiceScreen")),
    parent: "services",
    isLive: true,
    hasTimeRange: true,
    hasEnvironment: true,
  },
  map: {
    label: "Service map",
    icon: Waypoints,
    group: "Catalog",
    component: lazyComponent(() => import("../screens/map/MapScreen")),
    isLive: true,
    hasTimeRange: true,
    hasEnvironment: true,
  },
  entities: {
    label: "Entities",
    icon: Layers,
    group: "Catalog",
    component: lazyComponent(() => import("../screens/entities/EntitiesScreen")),
    isLive: true,
    hasTimeRange: true,
    hasEnvironment: true,
  },
  entity: {
    label: "Entity",
    icon: Layers,
    component: lazyComponent(() => import("../screens/entities/EntityScreen")),
    parent: "entities",
    isLive: true,
    hasTimeRange: true,
    hasEnvironment: true,
  },
  dashboards: {
    label: "Dashboards",
    icon: LayoutGrid,
    group: "Monitor",
    component: lazyComponent(() => import("../screens/dashboards/DashboardsScreen")),
    isLive: false,
    hasTimeRange: false,
  },
  dashboard: {
    label: "Dashboard",
    icon: LayoutGrid,
    component: lazyComponent(() => import("../screens/dashboards/DashboardScreen")),
    parent: "dashboards",
    isLive: true,
    hasTimeRange: true,
  },
  metrics: {
    label: "Metrics",
    icon: ChartLine,
    group: "Explore",
    component: lazyComponent(() => import("../screens/metrics/MetricsScreen")),
    isLive: false,
    hasTimeRange: true,
  },
  logs: {
    label: "Logs",
    icon: Logs,
    group: "Explore",
    component: lazyComponent(() => import("../screens/logs/LogsScreen")),
    isLive: false,
    hasTimeRange: true,
  },
  traces: {
    label: "Traces",
    icon: ChartNoAxesGantt,
    group: "Explore",
    component: lazyComponent(() => import("../screens/traces/TracesScreen")),
    isLive: false,
    hasTimeRange: true,
  },
  trace: {
    label: "Trace",
    icon: ChartNoAxesGantt,
    component: lazyComponent(() => import("../screens/trace/TraceScreen")),
    parent: "traces",
    isLive: false,
    hasTimeRange: false,
  },
  profiles: {
    label: "Profiles",
    icon: Flame,
    group: "Explore",
    component: lazyComponent(() => import("../screens/profiles/ProfilesScreen")),
    isLive: false,
    hasTimeRange: true,
  },
  sql: {
    label: "SQL",
    icon: Database,
    group: "Explore",
    component: lazyComponent(() => import("../screens/sql/SqlScreen")),
    isLive: false,
    hasTimeRange: true,
  },
  targets: {
    label: "Targets",
    icon: Crosshair,
    group: "Manage",
    component: lazyComponent(() => import("../screens/targets/TargetsScreen")),
    isLive: true,
    hasTimeRange: false,
    localData: "Targets",
  },
  agents: {
    label: "Agents",
    icon: RadioTower,
    group: "Manage",
    component: lazyComponent(() => import("../screens/agents/AgentsScreen")),
    isLive: true,
    hasTimeRange: false,
    hasEnvironment: true,
    localData: "Agents",
  },
  status: {
    label: "Status",
    icon: Server,
    group: "Manage",
    component: lazyComponent(() => import("../screens/status/StatusScreen")),
    // Each tab has its own refresh interval.
    isLive: false,
    hasTimeRange: false,
    localData: "The cluster status, usage and rejected data",
  },
};

export const NAVIGATION = (Object.keys(SCREENS) as ScreenName[]).filter((name) => !SCREENS[name].parent);

/** Returns the screen that the last segment of a path names. */
export function toScreenName(segment: string): ScreenName {
  return Object.hasOwn(SCREENS, segment) ? (segment as ScreenName) : "overview";
}
