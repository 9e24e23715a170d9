// Joins the checks of an entity with its findings.

import type { EntityCheck, EntityMetric, Finding } from "../../api/generated";
import { HIGH_ERROR_RATIO } from "../services/health";

/** In the order of the rows. */
const STATUSES = [
  "critical",
  "warning",
  "High usage",
  "High errors",
  "info",
  "Off",
  "OK",
  "Unknown",
  "No data",
] as const;

export interface CheckRow extends EntityCheck {
  status: (typeof STATUSES)[number];
}

export function isOutOfRange({ value, min = -Infinity, max = Infinity }: EntityCheck): boolean {
  return value !== undefined && (value < min || value > max);
}

/** Returns the rows, flagged first. `isComplete` is false if `findings` may be outdated or incomplete. */
export function toCheckRows(
  checks: readonly EntityCheck[],
  findings: readonly Pick<Finding, "check" | "severity">[],
  isComplete: boolean,
  highMetrics: readonly Pick<EntityMetric, "title">[] = [],
): CheckRow[] {
  function findStatus({ name, unit, value, usual, min, max, is_disabled }: EntityCheck): CheckRow["status"] {
    if (is_disabled) return "Off";

    // The server lists the most severe finding first.
    const finding = findings.find(({ check }) => check === name);
    if (finding) return finding.severity;
    if (highMetrics.some(({ title }) => title === name)) return "High usage";
    if (name === "failures" && (value ?? 0) >= HIGH_ERROR_RATIO) return "High errors";

    const isNumeric = (unit ?? usual ?? min ?? max) !== undefined;
    if (isNumeric && value === undefined) return "No data";
    return isComplete ? "OK" : "Unknown";
  }

  const byName = new Map(checks.map((check) => [check.name, check]));
  for (const { check: name } of findings) {
    if (name && !byName.has(name)) byName.set(name, { name, description: "", is_disabled: false });
  }

  const rank = ({ status }: CheckRow): number => STATUSES.indexOf(status);
  return [...byName.values()]
    .map((check) => ({ ...check, status: findStatus(check) }))
    .sort((a, b) => rank(a) - rank(b) || Number(isOutOfRange(b)) - Number(isOutOfRange(a)));
}
