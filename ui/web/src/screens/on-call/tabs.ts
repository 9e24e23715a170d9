// The tabs of the On-call screen.

import { type Params, screenHref } from "../../state/url";

export const TAB_LABELS = {
  pages: "Pages",
  groups: "Alert groups",
  silences: "Silences",
  schedules: "Schedules",
  receivers: "Receivers",
  history: "History",
  noise: "Noisy rules",
};

export type TabName = keyof typeof TAB_LABELS;

export const TAB_NAMES = Object.keys(TAB_LABELS) as TabName[];

export function tabHref(tab: TabName, params?: Params): string {
  return screenHref("on-call", { tab: tab === "pages" ? undefined : tab, ...params });
}
