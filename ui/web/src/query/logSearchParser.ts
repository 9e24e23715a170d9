// Parses a log search, such as `service_name:orders (timeout OR refused) -"health check" status>=500`.
//
// From the tightest to the loosest, the operators are `-` and `NOT`, `AND`, `OR`, and the space, which also means
// "and". The parser moves negations to the terms, because LogQL can only negate single filters.

import { escapeRegex } from "../lib/escape";

/** A search that has no exact translation. The message says how to change it. */
export class SearchError extends Error {}

export type FieldOperator = "=" | "=~" | ">" | ">=" | "<" | "<=";

export interface FieldCondition {
  name: string;
  operator: FieldOperator;
  value: string;
  /** Whether the operator was `!=` or `!~`. Unlike a negation, this does not apply to the term's text. */
  isInverted: boolean;
}

export interface SearchTerm {
  kind: "term";
  isNegated: boolean;
  /** A regular expression for the term's text. It applies if the term has no field, or if no line has the field. */
  pattern: string;
  field?: FieldCondition;
}

export type SearchNode = SearchTerm | { kind: "and" | "or"; operands: SearchNode[] };

const NAME = String.raw`[\p{L}_@](?:[\p{L}\p{N}_.-]*[\p{L}\p{N}_])?`;
const PHRASE = String.raw`"(?:[^"\\]|\\.)*"(?=[\s)]|$)`;
const sticky = (source: string): RegExp => new RegExp(source, "suy");

const SYNTAX = {
  end: /$/y,
  open: /\(/y,
  close: /\)/y,
  or: /(OR|\|\|)(?=[\s()]|$)/y,
  and: /(AND|&&)(?=[\s()]|$)/y,
  // `-1`, `--verbose` and `->` are text.
  not: /NOT(?=[\s()]|$)|-(?=[\p{L}_@"(/*.[])/uy,
  fieldGroup: sticky(String.raw`(${NAME}):\(`),
  range: sticky(String.raw`(${NAME}):\[(\S+) TO ([^\s\]]+)\]`),
  // Neither `Error: timeout`, a URL nor `std::vector` names a field.
  field: sticky(
    String.raw`(${NAME})(?:\s*([<>!]=)\s*|:?([<>]=?)|\s+([<>])(?:\s+|(?=\d))|([=!]~|[!=]?=|:(?!:|//)))(?=[^\s)])`,
  ),
  phrase: sticky(PHRASE),
  word: /\S+/y,
};

/** The values of `detected_level` that the UI shows as one level, by the names that users know. */
const LEVEL_VALUES = new Map([
  ["fatal", "fatal|critical"],
  ["critical", "fatal|critical"],
  ["error", "error|SEVERE"],
  ["warning", "warn"],
  ["info", "info|notice"],
  ...["warn", "debug", "trace", "unknown"].map((level) => [level, level] as const),
]);

interface SearchValue {
  text: string;
  isQuoted: boolean;
}

/** Returns the tree of a search. If its parentheses do not match and it has no operator, they are text. */
export function parseSearch(search: string): SearchNode {
  try {
    return new SearchParser(search, true).parse();
  } catch (error) {
    if (/(^|[\s)])(AND|OR|NOT|&&|\|\|)([\s()]|$)|(^|\s)-\(/.test(search)) throw error;
    return new SearchParser(search, false).parse();
  }
}

export function listTerms(node: SearchNode): SearchTerm[] {
  return node.kind === "term" ? [node] : node.operands.flatMap(listTerms);
}

/** Joins nodes, and flattens those of the same kind. */
function combine(kind: "and" | "or", nodes: readonly SearchNode[]): SearchNode {
  const operands = nodes.flatMap((node) => (node.kind === kind ? node.operands : [node]));
  return operands.length === 1 && operands[0] ? operands[0] : { kind, operands };
}

function negate(node: SearchNode): SearchNode {
  if (node.kind === "term") return { ...node, isNegated: !node.isNegated };
  return combine(node.kind === "and" ? "or" : "and", node.operands.map(negate));
}

/** Returns the regular expression for a word, in which `*` stands for any part of a word, or for a phrase. */
function toPattern({ text, isQuoted }: SearchValue): string {
  const parts = isQuoted ? [text] : text.split("*");
  return parts.filter(Boolean).map(escapeRegex).join(String.raw`\S*`) || ".";
}

function fieldTerm(name: string, operator: string, value: SearchValue, pattern: string): SearchTerm {
  const { text, isQuoted } = value;
  function term(condition: Omit<FieldCondition, "isInverted">): SearchTerm {
    const field = { ...condition, isInverted: operator.startsWith("!") };
    return { kind: "term", isNegated: false, pattern, field };
  }

  if (/^[<>]/.test(operator)) return term({ name, operator: operator as FieldOperator, value: text });
  if (operator.endsWith("~")) return term({ name, operator: "=~", value: text });
  if (isQuoted) return term({ name, operator: "=", value: text });

  const levels = name === "level" && LEVEL_VALUES.get(text.toLowerCase());
  if (levels)
    return term({ name: "detected_level", operator: levels.includes("|") ? "=~" : "=", value: levels });
  if (!text.includes("*")) return term({ name, operator: "=", value: text });

  const wildcard = text === "*" ? ".+" : text.split("*").map(escapeRegex).join(".*");
  return term({ name, operator: "=~", value: wildcard });
}

/** Returns the node for a word or a phrase. The name of a level also matches that level, which can be metadata only. */
function textNode(value: SearchValue): SearchNode {
  const term: SearchTerm = { kind: "term", isNegated: false, pattern: toPattern(value) };
  const word = value.text.toLowerCase();

  // Lines without a level have the level `unknown`, and are unrelated to a search such as `unknown host`.
  const isLevel = !value.isQuoted && LEVEL_VALUES.has(word) && word !== "unknown";
  return isLevel ? combine("or", [fieldTerm("level", ":", value, term.pattern), term]) : term;
}

class SearchParser {
  private offset = 0;
  /** The field of the enclosing `name:( … )`. */
  private groupField: string | undefined;

  constructor(
    private readonly search: string,
    private readonly hasGroups: boolean,
  ) {}

  parse(): SearchNode {
    const node = this.parseSequence();
    if (!this.accept("end")) throw new SearchError("A closing parenthesis has no opening one.");
    return node;
  }

  /** Skips spaces, and returns the match of the syntax that follows them. */
  private peek(name: keyof typeof SYNTAX): RegExpExecArray | null {
    while (/\s/.test(this.search.charAt(this.offset))) this.offset++;
    if (!this.hasGroups && ["open", "close", "fieldGroup"].includes(name)) return null;

    SYNTAX[name].lastIndex = this.offset;
    return SYNTAX[name].exec(this.search);
  }

  private accept(name: keyof typeof SYNTAX): RegExpExecArray | null {
    const match = this.peek(name);
    this.offset += match?.[0].length ?? 0;
    return match;
  }

  private parseSequence(): SearchNode {
    const nodes = [this.parseChain("or")];
    while (!this.peek("end") && !this.peek("close")) nodes.push(this.parseChain("or"));
    return combine("and", nodes);
  }

  private parseChain(operator: "and" | "or"): SearchNode {
    const nodes: SearchNode[] = [];
    do nodes.push(operator === "or" ? this.parseChain("and") : this.parseOperand());
    while (this.accept(operator));
    return combine(operator, nodes);
  }

  private parseOperand(): SearchNode {
    if (this.peek("end") || this.peek("close") || this.peek("or") || this.peek("and")) {
      throw new SearchError(
        "A term is missing next to an operator. To search for AND, OR or NOT, put it in quotes.",
      );
    }
    if (this.accept("not")) return negate(this.parseOperand());

    const group = this.accept("open") ?? this.accept("fieldGroup");
    if (!group) return this.parseRange() ?? this.parseTerm();

    const outerField = this.groupField;
    this.groupField = group[1] ?? outerField;
    const node = this.parseSequence();
    this.groupField = outerField;

    if (!this.accept("close")) throw new SearchError("A closing parenthesis is missing.");
    return node;
  }

  /** Parses `name:[1 TO 5]`, where `*` omits a bound. */
  private parseRange(): SearchNode | undefined {
    const [source, name = "", lower, upper] = this.accept("range") ?? [];
    if (!source) return undefined;

    const bound = (operator: string, text = ""): SearchTerm =>
      fieldTerm(name, text === "*" ? ":" : operator, { text, isQuoted: false }, escapeRegex(source));
    return combine("and", [bound(">=", lower), bound("<=", upper)]);
  }

  private parseTerm(): SearchNode {
    const start = this.offset;
    const [, name, ...operators] = (!this.groupField && this.accept("field")) || [];
    const value = this.parseValue();

    if (this.groupField) return fieldTerm(this.groupField, ":", value, toPattern(value));
    if (!name) return textNode(value);

    const pattern = toPattern({ ...value, text: this.search.slice(start, this.offset) });
    return fieldTerm(name, operators.find(Boolean) ?? ":", value, pattern);
  }

  private parseValue(): SearchValue {
    const phrase = this.accept("phrase")?.[0];
    if (phrase) return { text: phrase.slice(1, -1).replace(/\\(["\\])/g, "$1"), isQuoted: true };

    let text = this.peek("word")?.[0] ?? "";
    if (/^"[^"]*$/.test(text) && !this.search.includes('"', this.offset + 1)) {
      throw new SearchError("A closing quote is missing.");
    }

    // The parentheses of `count(*)` belong to the word, and any further ones close groups.
    const endsGroup = (): boolean => text.endsWith(")") && text.split(")").length > text.split("(").length;
    while (this.hasGroups && endsGroup()) text = text.slice(0, -1);

    this.offset += text.length;
    return { text, isQuoted: false };
  }
}
