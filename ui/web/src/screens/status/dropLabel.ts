// Builds the write relabeling rule that drops a label, and appends it to a tenant's rules.

import { escapeRegex, quote } from "../../lib/escape";

/** The server rejects rules that drop these labels. */
export const PROTECTED_LABELS = ["__name__", "le", "quantile"];

/** Returns a rule in YAML flow style that drops `label` from `metric`, or from all metrics if `metric` is empty. */
export function dropLabelRule(label: string, metric: string): string {
  if (!metric) return `{action: labeldrop, regex: ${quote(escapeRegex(label))}}`;
  // In a target label, `$` starts a reference to a capture group.
  const target = quote(label.split("$").join("$$"));
  return `{source_labels: [__name__], regex: ${quote(escapeRegex(metric))}, target_label: ${target}, replacement: ""}`;
}

/** Appends a rule to a YAML list in block or flow style, and keeps its comments. */
export function appendRule(rules: string, rule: string): string {
  const lines = rules.trimEnd().split("\n");
  const isContent = (line: string): boolean => !/^\s*(#.*|---\s*)?$/.test(line);
  const first = lines.find(isContent) ?? "";
  if (!first.trimStart().startsWith("[")) {
    const indent = first.slice(0, first.length - first.trimStart().length);
    return `${rules.trim() && `${rules.trimEnd()}\n`}${indent}- ${rule}\n`;
  }
  const content = lines.slice(0, lines.findLastIndex(isContent) + 1).join("\n");
  const end = content.lastIndexOf("]");
  const head = rules.slice(0, end);
  return `${head}${/[[,]\s*$/.test(head) ? "" : ", "}${rule}${rules.slice(end)}`;
}
