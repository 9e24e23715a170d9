"""Generates typed expressions from `grammar.txt`, and renders them as queries."""

import random
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

ROWS = 3
RARE_SHARE = 0.15
OPERAND = re.compile(r"\$([a-z_]{2,})")
# Text that needs no parentheses as an operand, unless a subscript follows.
ATOM = re.compile(r"[\w.]+|'[^']*'")
NUMBER_TYPES = {"int": "int", "big": "bigint", "num": "numeric", "float": "float8"}
ORDERED_TYPES = NUMBER_TYPES | {
    "text": "text",
    "bool": "boolean",
    "date": "date",
    "time": "time",
    "ts": "timestamp",
    "tstz": "timestamptz",
    "interval": "interval",
}
SQL_TYPES = ORDERED_TYPES | {
    "real": "real",
    "json": "jsonb",
    "ints": "int[]",
    "texts": "text[]",
}


@dataclass(frozen=True)
class Expression:
    """A template with operands, or a leaf with one literal (a constant) or one for each row (a column)."""

    type: str
    template: str = ""
    operands: tuple["Expression", ...] = ()
    literals: tuple[str, ...] = ()

    def walk(self) -> Iterator["Expression"]:
        yield self
        for operand in self.operands:
            yield from operand.walk()

    def source(self) -> str:
        """Returns the kind of query. Only expressions of one kind can share a query."""
        if self.type == "aggregate":
            return "aggregate"
        has_column = any(len(node.literals) > 1 for node in self.walk())
        return "rows" if has_column or self.type == "window" else "constant"

    def at_row(self, row: int, copies: int) -> "Expression":
        """Replaces each column with copies of its value in one row."""
        if len(self.literals) > 1:
            return replace(self, literals=(self.literals[row],) * copies)
        operands = tuple(operand.at_row(row, copies) for operand in self.operands)
        return replace(self, operands=operands)

    def render(self, columns: list[tuple[str, ...]]) -> str:
        """Returns the SQL text, and appends the columns that it reads."""
        if len(self.literals) == 1:
            return self.literals[0]
        if self.literals:
            columns.append(self.literals)
            return f"c{len(columns)}"

        operands = iter(self.operands)

        def render_operand(match: re.Match[str]) -> str:
            text = next(operands).render(columns)
            before = self.template[: match.start()]
            after = self.template[match.end() :]
            is_argument = before.endswith(("(", ", ")) and after.startswith((")", ","))
            return text if is_argument or ATOM.fullmatch(text) else f"({text})"

        return OPERAND.sub(render_operand, self.template)


def typed_literals(name: str, values: tuple[str | None, ...]) -> Expression:
    """Returns a constant or a column with these values."""
    texts = ("NULL" if v is None else "'" + v.replace("'", "''") + "'" for v in values)
    return Expression(
        name, literals=tuple(f"{text}::{SQL_TYPES[name]}" for text in texts)
    )


def render_query(expressions: list[Expression]) -> str:
    """Returns a query with one column for each expression."""
    columns: list[tuple[str, ...]] = []
    items = [expression.render(columns) for expression in expressions]
    if len(items) > 1:
        items = [f"{item} AS e{index}" for index, item in enumerate(items)]

    query = f"SELECT {', '.join(items)}"
    source = expressions[0].source()
    if source == "constant":
        return query

    rows = zip(map(str, range(1, ROWS + 1)), *columns, strict=True)
    values = ", ".join(f"({', '.join(row)})" for row in rows)
    names = "".join(f", c{index + 1}" for index in range(len(columns)))
    order = " ORDER BY i" if source == "rows" else ""
    return f"{query} FROM (VALUES {values}) t(i{names}){order}"


class Generator:
    """Seeded source of expressions from the areas or templates that match a regular expression."""

    def __init__(self, seed: int, selection: str) -> None:
        self.random = random.Random(seed)
        self.words: dict[str, list[str]] = {}
        self.literals: dict[str, list[list[str]]] = {}
        self.templates: dict[str, list[str]] = defaultdict(list)
        self.roots: list[tuple[str, str]] = []

        text = Path(__file__).with_name("grammar.txt").read_text(encoding="utf-8")
        text = text.replace("\n  ;; ", " ;; ").replace("\n  ", " ; ")
        area = ""
        for line in text.splitlines():
            if line.startswith("["):
                area = line.strip("[]")
            elif line and not line.startswith("#"):
                self.add_definition(line, area, selection)

    def add_definition(self, line: str, area: str, selection: str) -> None:
        head, body = line.split(": ", 1)
        groups = [group.split(" ; ") for group in body.split(" ;; ")]
        match head.split(" ", 2):
            case ["word", name]:
                self.words[name] = groups[0]
            case ["literal", name, form]:
                self.literals[name] = [
                    [form.replace("@", value) for value in group] for group in groups
                ]
            case [name]:
                for template in groups[0]:
                    if re.fullmatch(selection, area) or re.search(selection, template):
                        self.add_template(name, template)

    def add_template(self, name: str, template: str) -> None:
        self.roots.append((name, template))
        for result in {"T": ORDERED_TYPES, "N": NUMBER_TYPES}.get(name, [name]):
            is_generic = result != name
            self.templates[result].append(
                bind_type(template, name, result) if is_generic else template
            )

    def generate(self) -> Expression:
        name, template = self.random.choice(self.roots)
        if name in ("T", "N"):
            variable = name
            name = self.choose_type(variable)
            template = bind_type(template, variable, name)

        depth = self.random.choice([1, 1, 2, 2, 3])
        has_columns = name in ("aggregate", "window") or self.random.random() < 0.4
        return self.expand(name, template, depth, 0.7 if has_columns else 0)

    def choose_type(self, variable: str) -> str:
        types = ORDERED_TYPES if variable == "T" else NUMBER_TYPES
        return self.random.choice(list(types))

    def expand(
        self, name: str, template: str, depth: int, column_share: float
    ) -> Expression:
        for variable in "TN":
            template = bind_type(template, variable, self.choose_type(variable))
        template = OPERAND.sub(
            lambda match: self.random.choice(self.words.get(match[1], [match[0]])),
            template,
        )

        operands = tuple(
            self.operand(operand, depth - 1, column_share)
            for operand in OPERAND.findall(template)
        )
        return Expression(name, template, operands)

    def operand(self, name: str, depth: int, column_share: float) -> Expression:
        if depth > 0 and self.templates[name] and self.random.random() < 0.7:
            template = self.random.choice(self.templates[name])
            return self.expand(name, template, depth, column_share)

        count = ROWS if self.random.random() < column_share else 1
        literals = tuple(self.literal(name) for _ in range(count))
        return Expression(name, literals=literals)

    def literal(self, name: str) -> str:
        draw = self.random.random()
        if draw < 0.02:
            return f"NULL::{SQL_TYPES.get(name, 'int' if name == 'small' else 'text')}"
        return self.random.choice(self.literals[name][-1 if draw < RARE_SHARE else 0])


def bind_type(template: str, variable: str, name: str) -> str:
    """Replaces the type variable `$T` or `$N` with a type, and `$TYPE` with its name in SQL."""
    template = template.replace("$TYPE", SQL_TYPES[name])
    return template.replace(f"${variable}", f"${name}")
