// Translates a log search to LogQL. Each condition goes into the cheapest stage that evaluates it exactly: the stream
// selector, a line filter, a label filter, or a label filter after the parsers.

import type { LogField } from "../api/logs";
import { escapeRegex, quote } from "../lib/escape";
import {
  ALL_STREAMS_MATCHER,
  copyStage,
  DROP_ERRORS,
  filteredLabel,
  rejectsEmptyValue,
  toIdentifier,
} from "./logFilters";
import { splitSelector } from "./logSearch";
import {
  type FieldCondition,
  listTerms,
  parseSearch,
  SearchError,
  type SearchNode,
  type SearchTerm,
} from "./logSearchParser";
import { splitTokens, tokenize } from "./tokens";

/** Both parsers are needed, because the streams, and even the lines of one stream, can have different formats. */
export const PARSER_STAGES = "| json | logfmt";

const DECIMAL = "[0-9]*[.]?[0-9]+";
/**
 * The types that LogQL compares. A value of another type passes every comparison, so `guard` must reject it first.
 */
const COMPARED_TYPES = [
  { noun: "numbers", literal: /^-?\d+(\.\d+)?$/, guard: `-?${DECIMAL}([eE][-+]?[0-9]+)?` },
  { noun: "durations", literal: /^(\d+(\.\d+)?([nuµm]?s|m|h))+$/, guard: `(${DECIMAL}([nuµm]?s|m|h))+` },
  { noun: "sizes", literal: /^\d+(\.\d+)?([kKMGT]i?)?B$/, guard: `(?i)${DECIMAL} ?(([kmgtp]i?)?b)?` },
];
const OPPOSITES = { "=": "!=", "=~": "!~", ">": "<=", ">=": "<", "<": ">=", "<=": ">" };

export interface FieldLocation {
  /** The field's name in the data. */
  name: string;
  source: LogField["source"];
  /** The value in one of the lines. */
  example?: string;
}

/** The locations of fields by their names in the search. A term with any other name is text. */
export type FieldLocations = ReadonlyMap<string, FieldLocation>;

export interface CompiledSearch {
  query: string;
  /** Explanations of the terms that may not mean what the user expects. */
  notes: string[];
}

/** Returns the names that the terms of a search use as fields. Throws a `SearchError` if the search is invalid. */
export function listFieldNames(search: string): string[] {
  const terms = listTerms(parseSearch(splitSelector(search).terms));
  return [...new Set(terms.flatMap(({ field }) => field?.name ?? []))];
}

/**
 * Throws a `SearchError` if the search is invalid. If `isLive` is set, a field without a location may appear in future
 * lines, so its terms match the field or the text.
 */
export function compileSearch(search: string, locations: FieldLocations, isLive = false): CompiledSearch {
  const { matchers = "", terms } = splitSelector(search);
  const root = parseSearch(terms);

  const isExpected = ({ field }: SearchTerm): boolean =>
    isLive && field !== undefined && !locations.has(field.name) && canExpect(field);
  const allLocations = new Map(locations);
  for (const { field } of listTerms(root).filter(isExpected)) {
    // After the parsers, a label filter also sees stream labels and metadata.
    if (field) allLocations.set(field.name, { name: toIdentifier(field.name), source: "parsed" });
  }

  function addTextAlternatives(node: SearchNode): SearchNode {
    if (node.kind !== "term") return { ...node, operands: node.operands.map(addTextAlternatives) };
    if (!node.field || locations.has(node.field.name)) return node;

    const text = { ...node, field: undefined };
    return isExpected(node) ? { kind: node.isNegated ? "and" : "or", operands: [node, text] } : text;
  }

  const builder = new QueryBuilder(matchers, allLocations);
  for (const node of root.kind === "and" ? root.operands : [root]) builder.add(addTextAlternatives(node));

  const notes = listTerms(root).flatMap(
    ({ field, pattern }) =>
      (field ? explainField(field, allLocations.get(field.name)) : explainText(pattern)) ?? [],
  );
  return { query: builder.build(), notes: [...new Set(notes)] };
}

/** Returns false for text such as `a!=b` and `List<String>`, which as a condition matches every line or is invalid. */
function canExpect(field: FieldCondition): boolean {
  const isValid = !isComparison(field) || COMPARED_TYPES.some(({ literal }) => literal.test(field.value));
  return isValid && !field.isInverted;
}

function explainText(pattern: string): string | undefined {
  if (pattern === "or") return "A lowercase or is searched as text. For alternatives, write OR.";
  if (!/^-\d+$/.test(pattern)) return undefined;

  return `${pattern} is searched as text. To exclude the number, write NOT ${pattern.slice(1)}.`;
}

function explainField(field: FieldCondition, location: FieldLocation | undefined): string | undefined {
  const { name, operator, value } = field;
  if (!location) return `No searched line has a field named ${name}, so that term is searched as text.`;

  const { example } = location;
  const isWordOfSentence = operator === "=" && /^\w+$/.test(value) && example?.includes(" ");
  if (isWordOfSentence) return `The whole value of ${name} must match. For a part, write ${name}:*${value}*.`;
  if (!isComparison(field) || !example) return undefined;

  const { noun, guard } = comparedType(field);
  const isComparable = new RegExp(`^(?:${guard.replace("(?i)", "")})$`, "i").test(example);
  return isComparable ? undefined : `Some values of ${name} are not ${noun}, and cannot be compared.`;
}

function isComparison({ operator }: FieldCondition): boolean {
  return !operator.startsWith("=");
}

function comparedType({ name, value }: FieldCondition): (typeof COMPARED_TYPES)[number] {
  const type = COMPARED_TYPES.find(({ literal }) => literal.test(value));
  if (type) return type;

  throw new SearchError(
    `Cannot compare ${name} with ${value}. Use a number, a duration such as 250ms, or a size such as 2MB. ` +
      "To search for text, put it in quotes.",
  );
}

function formatCondition(label: string, field: FieldCondition, isNegated: boolean): string {
  const operator = isNegated !== field.isInverted ? OPPOSITES[field.operator] : field.operator;
  if (!isComparison(field)) return `${label}${operator}${quote(field.value)}`;

  const guard = quote(comparedType(field).guard);
  const comparison = `${label}${operator}${field.value}`;
  return isNegated ? `(${label}!~${guard} or ${comparison})` : `${label}=~${guard} and ${comparison}`;
}

class QueryBuilder {
  private readonly matchers: string[];
  private readonly lineFilters: string[] = [];
  /** The stages before and after the parsers. A stage that creates a label can be needed twice. */
  private readonly metadataStages = new Set<string>();
  private readonly parsedStages = new Set<string>();
  /** The labels that show whether a line contains a text. */
  private readonly textLabels: string[] = [];

  constructor(
    matchers: string,
    private readonly locations: FieldLocations,
  ) {
    const tokens = splitTokens(tokenize("logql", matchers), ",");
    this.matchers = tokens.map((matcher) => matcher.map(({ text }) => text).join(""));
  }

  /** Adds a condition that every line must meet. */
  add(condition: SearchNode): void {
    const node = this.mergeAlternatives(condition);
    if (node.kind === "term" && this.addWithoutLabelFilter(node)) return;

    const needsParsers = listTerms(node).some((term) => this.locate(term)?.source === "parsed");
    const stages = needsParsers ? this.parsedStages : this.metadataStages;
    const filter = this.formatFilter(node, stages);
    stages.add(`| ${filter}`);
  }

  build(): string {
    const required = this.matchers.some(rejectsEmptyValue) ? [] : [ALL_STREAMS_MATCHER];
    const selector = `{${[...required, ...this.matchers].join(", ")}}`;
    const parsed = this.parsedStages.size > 0 ? [PARSER_STAGES, ...this.parsedStages, DROP_ERRORS] : [];
    const cleanup = this.textLabels.length > 0 ? [`| drop ${this.textLabels.join(", ")}`] : [];

    return [selector, ...this.lineFilters, ...this.metadataStages, ...parsed, ...cleanup].join(" ");
  }

  private locate({ field }: SearchTerm): FieldLocation | undefined {
    return field && this.locations.get(field.name);
  }

  /** Adds a term as a line filter or to the selector, and returns false if neither can evaluate it. */
  private addWithoutLabelFilter(term: SearchTerm): boolean {
    const { field, pattern, isNegated } = term;
    const location = this.locate(term);

    if (!field || !location) {
      const matchesAll = pattern === "." && !isNegated;
      if (!matchesAll) this.lineFilters.push(`${isNegated ? "!~" : "|~"} ${quote(`(?i)${pattern}`)}`);
      return true;
    }

    if (location.source !== "stream" || isComparison(field) || copyStage(location.name)) return false;
    this.matchers.push(formatCondition(filteredLabel(location.name), field, isNegated));
    return true;
  }

  /** Turns alternative texts, or alternative values of one field, into one regular expression. */
  private mergeAlternatives(node: SearchNode): SearchNode {
    if (node.kind !== "or") return node;

    const terms = node.operands.flatMap((term) => (term.kind === "term" && !term.isNegated ? term : []));
    const [first] = terms;
    if (!first || terms.length < node.operands.length) return node;

    if (!terms.some((term) => this.locate(term))) {
      return { kind: "term", isNegated: false, pattern: terms.map(({ pattern }) => pattern).join("|") };
    }

    const fields = terms.flatMap(({ field }) =>
      field && field.name === first.field?.name && !field.isInverted && !isComparison(field) ? field : [],
    );
    if (!first.field || fields.length < terms.length) return node;

    // The group keeps a flag such as `(?i)` from affecting the other alternatives.
    const patterns = fields.map(({ operator, value }) =>
      operator === "=" ? escapeRegex(value) : value.includes("(?") ? `(?:${value})` : value,
    );
    return { ...first, field: { ...first.field, operator: "=~", value: patterns.join("|") } };
  }

  /** Returns a label filter, and adds the stages that create its labels to `stages`. */
  private formatFilter(node: SearchNode, stages: Set<string>): string {
    if (node.kind !== "term") {
      const filters = node.operands.map((operand) => {
        const filter = this.formatFilter(operand, stages);
        return operand.kind === "term" ? filter : `(${filter})`;
      });
      return filters.join(` ${node.kind} `);
    }

    const location = this.locate(node);
    if (node.field && location) {
      const copy = copyStage(location.name);
      if (copy) stages.add(copy);
      return formatCondition(filteredLabel(location.name), node.field, node.isNegated);
    }

    // A line filter cannot be an alternative to a label filter, so the text becomes a label.
    const label = `search_text_${this.textLabels.length + 1}`;
    this.textLabels.push(label);
    stages.add(`| regexp ${quote(`(?i)(?P<${label}>${node.pattern})`)}`);
    return `${label}${node.isNegated ? "=" : "!="}""`;
  }
}
