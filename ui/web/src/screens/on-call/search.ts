// Searches and orders alert groups and silences.

import type { AlertGroup, RoutedAlert, Silence } from "../../api/alertmanager";
import { getOperator } from "./matchers";

const SILENCE_STATES = ["active", "pending", "expired"];

function containsWords(parts: readonly string[], text: string): boolean {
  const searchText = parts.join("\n").toLowerCase();
  return text
    .toLowerCase()
    .split(/\s+/)
    .every((word) => searchText.includes(word));
}

export function isSuppressed({ status: { silencedBy, inhibitedBy, mutedBy = [] } }: RoutedAlert): boolean {
  return silencedBy.length + inhibitedBy.length + mutedBy.length > 0;
}

/** Keeps the alerts that contain every word of `text`. Suppressed alerts and fully suppressed groups come last. */
export function searchGroups(groups: readonly AlertGroup[], text: string): AlertGroup[] {
  function isMatch({ labels, annotations }: RoutedAlert): boolean {
    const pairs = Object.entries(labels).map(([name, value]) => `${name}=${value}`);
    return containsWords([...pairs, ...Object.values(annotations)], text);
  }
  return groups
    .map((group) => ({
      ...group,
      alerts: group.alerts.filter(isMatch).sort((a, b) => Number(isSuppressed(a)) - Number(isSuppressed(b))),
    }))
    .filter(({ alerts }) => alerts.length > 0)
    .sort((a, b) => Number(a.alerts.every(isSuppressed)) - Number(b.alerts.every(isSuppressed)));
}

/** Keeps the silences that contain every word of `text`, by state and then with the end nearest to the present first. */
export function searchSilences(silences: readonly Silence[], text: string): Silence[] {
  const rank = ({ status }: Silence): number => SILENCE_STATES.indexOf(status.state);
  const end = ({ status, endsAt }: Silence): number =>
    Date.parse(endsAt) * (status.state === "expired" ? -1 : 1);
  function isMatch({ id, matchers, createdBy, comment }: Silence): boolean {
    const pairs = matchers.map((matcher) => `${matcher.name}${getOperator(matcher)}${matcher.value}`);
    return containsWords([id, ...pairs, createdBy, comment], text);
  }
  return silences.filter(isMatch).sort((a, b) => rank(a) - rank(b) || end(a) - end(b));
}
