// The period in which the figures of a finding were measured.

import type { Finding, Period } from "./generated";

/** Returns the period of the figures of a finding of harm. It is a sample, not the whole incident. */
export function measuredPeriod({ kind, evidence }: Finding): Period | undefined {
  return kind === "harm" ? evidence[0] : undefined;
}
