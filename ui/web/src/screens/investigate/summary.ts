// Writes an investigation as Markdown, for a chat message or a ticket.

import type { CauseEvidence, CausesReport } from "../../api/generated";
import type { Fact } from "../../components/FactList";
import { toHttpUrl } from "../../lib/escape";
import { describeCause, describeEvidence, observedEvidence } from "./analysis";

export interface InvestigationSummary {
  title: string;
  /** The absolute URL of the investigation. */
  url: string;
  facts: readonly Fact[];
  /** Undefined if no analysis has finished. */
  report: Pick<CausesReport, "causes" | "checked"> | undefined;
  warnings: readonly string[];
  queryUrl(query: CauseEvidence): string;
}

/** Keeps telemetry from adding formatting, links, mentions, HTML or lines. */
function escapeMarkdown(text: string): string {
  return text.replace(/\s+/g, " ").replace(/[\\`*_[\]<>|~#&@]|:(?=\/\/)/g, "\\$&");
}

function link(text: string, url: string): string {
  const target = url.replace(/[()<>\\]/g, (character) => `%${character.charCodeAt(0).toString(16)}`);
  return `[${escapeMarkdown(text)}](${target})`;
}

function factLine({ label, value, detail, runbook }: Fact): string {
  const text = escapeMarkdown(detail ? `${value} (${detail})` : value);
  const reference = runbook && (toHttpUrl(runbook) ? link("runbook", runbook) : escapeMarkdown(runbook));
  return `- **${escapeMarkdown(label)}:** ${text}${reference ? `, ${reference}` : ""}`;
}

export function toMarkdown({ title, url, facts, report, warnings, queryUrl }: InvestigationSummary): string {
  const causeLines = report?.causes.flatMap((cause, index) => [
    `${index + 1}. **${escapeMarkdown(describeCause(cause))}**: ${escapeMarkdown(cause.summary)}`,
    ...observedEvidence(cause).map(
      (evidence) =>
        `   - ${escapeMarkdown(describeEvidence(evidence, cause))} (${link("query", queryUrl(evidence))})`,
    ),
  ]);
  const checkedLines = report?.checked.map((phrase) => `- Checked: ${escapeMarkdown(phrase)}`) ?? [];
  const inconclusive = ["No cause found.", ...checkedLines].join("\n");
  const blocks = [
    `## ${link(title, url)}`,
    facts.map(factLine).join("\n"),
    causeLines && `### Likely causes\n\n${causeLines.join("\n") || inconclusive}`,
    ...warnings.map((warning) => `Warning: ${escapeMarkdown(warning)}`),
  ];
  return `${blocks.filter(Boolean).join("\n\n")}\n`;
}
