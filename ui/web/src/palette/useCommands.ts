// The commands that the palette offers for a text.

import { Bookmark, type LucideIcon, UserPlus, Waypoints } from "lucide-react";
import { useServices } from "../api/catalog";
import type { SavedViewList } from "../api/generated";
import {
  LANGUAGE_NAMES,
  LANGUAGE_SCREENS,
  MAX_METRIC_NAMES,
  metricNamesRequest,
  type RangeQueryLanguage,
  secondsParams,
} from "../api/series";
import { formatScope } from "../api/serviceId";
import { type ApiQuery, useApi } from "../api/useApi";
import { viewHref, viewListRequest } from "../api/views";
import { NAVIGATION, SCREENS, toScreenName } from "../app/screens";
import { escapeRegex, quote, quoteMetricName } from "../lib/escape";
import { parseTraceId } from "../lib/traceId";
import { useDebounced } from "../lib/useDebounced";
import { isPlainSearch } from "../query/logSearch";
import { relatedHref } from "../related/relatedLink";
import { type DashboardSummary, dashboardHref, searchRequest } from "../screens/dashboards/api";
import { TAB_LABELS, TAB_NAMES, tabHref } from "../screens/on-call/tabs";
import { serviceHref, traceHref } from "../state/links";
import { useIsClusterAdmin, useTenant } from "../state/session";
import { useTimeRange } from "../state/timeRange";
import { screenHref } from "../state/url";
import { detectLanguages, findMatches, parseId } from "./search";

const MAX_MATCHES = 6;
const SEARCH_DELAY_MS = 200;

export interface Command {
  label: string;
  icon: LucideIcon;
  href: string;
  detail?: string;
}

export interface CommandGroup {
  title: string;
  commands: Command[];
}

function queryCommand(label: string, language: RangeQueryLanguage, q: string, detail?: string): Command {
  const screen = LANGUAGE_SCREENS[language];
  return { label, detail, icon: SCREENS[screen].icon, href: screenHref(screen, { q }) };
}

function idCommands(text: string): Command[] {
  const [traceId, id] = [parseTraceId(text), parseId(text)];
  if (traceId)
    return [{ label: "Open trace", detail: traceId, icon: SCREENS.trace.icon, href: traceHref(traceId) }];
  return id ? [{ label: "Find related data", detail: id, icon: Waypoints, href: relatedHref({ id }) }] : [];
}

function queryCommands(text: string): Command[] {
  const languages = parseTraceId(text) ? [] : detectLanguages(text);
  const commands = languages.map((language) =>
    queryCommand(`Run as ${LANGUAGE_NAMES[language]}`, language, text, text),
  );
  if (!text || !isPlainSearch(text)) return commands;

  const href = screenHref("logs", { search: text });
  const search = { label: "Search logs", detail: text, icon: SCREENS.logs.icon, href };
  return /[^\w:]/.test(text) ? [...commands, search] : [search, ...commands];
}

/** Loads all metric names, or only those that contain the first word of `text` if there are too many. */
function useMetricNames(text: string): ApiQuery<string[]> {
  const range = secondsParams(useTimeRange());
  const word = useDebounced(text.split(/\s/)[0] ?? "", SEARCH_DELAY_MS);
  const all = useApi<string[]>(metricNamesRequest(range));
  const needsSearch = word && all.response?.data.length === MAX_METRIC_NAMES;
  const selector = `{__name__=~${quote(`(?i).*${escapeRegex(word)}.*`)}}`;
  const found = useApi<string[]>(
    needsSearch ? metricNamesRequest({ ...range, "match[]": selector }) : undefined,
  );
  return needsSearch ? found : all;
}

function useViewCommands(text: string): Command[] {
  const tenant = useTenant();
  const views = useApi<SavedViewList>(viewListRequest(tenant)).response?.data.views ?? [];
  return findMatches(views, ({ name }) => name, text, MAX_MATCHES).map((view) => ({
    label: view.name,
    detail: SCREENS[toScreenName(view.screen)].label,
    icon: Bookmark,
    href: viewHref(view, tenant),
  }));
}

function useDashboardCommands(text: string): Command[] {
  const dashboards = useApi<DashboardSummary[]>(text ? searchRequest() : undefined).response?.data ?? [];
  const describe = ({ title, folderTitle, tags }: DashboardSummary): string =>
    [title, folderTitle, ...tags].join(" ");

  return findMatches(dashboards, describe, text, MAX_MATCHES).map(({ uid, title, folderTitle }) => ({
    label: title,
    detail: folderTitle,
    icon: SCREENS.dashboards.icon,
    href: dashboardHref(uid),
  }));
}

function useTeamCommands(text: string): Command[] {
  const href = screenHref("status", { tab: "team" });
  const command = { label: "Manage the team", detail: "Invite or remove users", icon: UserPlus, href };
  const commands = useIsClusterAdmin() && text ? [command] : [];

  return findMatches(commands, ({ label, detail }) => `${label} ${detail}`, text, MAX_MATCHES);
}

export function useCommands(text: string): {
  groups: CommandGroup[];
  error: Error | undefined;
  isLoading: boolean;
} {
  const catalog = useServices(useTimeRange());
  const metrics = useMetricNames(text);
  const views = useViewCommands(text);
  const dashboards = useDashboardCommands(text);
  const team = useTeamCommands(text);
  const screens = findMatches(NAVIGATION, (name) => SCREENS[name].label, text, NAVIGATION.length);
  const services = findMatches(
    catalog.response?.data.services ?? [],
    ({ service }) => service,
    text,
    MAX_MATCHES,
  );
  const groups = Object.entries({
    ID: idCommands(text),
    Screens: screens.map((name) => ({
      label: SCREENS[name].label,
      icon: SCREENS[name].icon,
      href: screenHref(name),
    })),
    "Saved views": views,
    Services: services.map((id) => ({
      label: id.service,
      detail: formatScope(id),
      icon: SCREENS.service.icon,
      href: serviceHref(id),
    })),
    Dashboards: dashboards,
    Metrics: findMatches((text && metrics.response?.data) || [], String, text, MAX_MATCHES).map((name) =>
      queryCommand(name, "promql", quoteMetricName(name)),
    ),
    "On-call": findMatches(text ? TAB_NAMES : [], (tab) => TAB_LABELS[tab], text, MAX_MATCHES).map((tab) => ({
      label: TAB_LABELS[tab],
      icon: SCREENS["on-call"].icon,
      href: tabHref(tab),
    })),
    Settings: team,
    Query: queryCommands(text),
  }).map(([title, commands]) => ({ title, commands }));
  return {
    groups: groups.filter(({ commands }) => commands.length > 0),
    error: catalog.error ?? metrics.error,
    isLoading: catalog.isLoading || metrics.isLoading,
  };
}
