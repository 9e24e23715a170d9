"""Generates whole queries, with joins, groups, windows, subqueries, set operations and limits.

Every table and subquery has the integer columns a and b and the text column s. Every result is deterministic: an
order that matters includes all columns, so rows that tie are equal.
"""

from collections.abc import Callable
from random import Random

TABLES = ("t1", "t2", "t3")
COMPARISONS = ("=", "=", "<>", "<", "<=", ">", ">=")
JOINS = ("JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN")
SET_OPERATIONS = (
    "UNION",
    "UNION ALL",
    "INTERSECT",
    "INTERSECT ALL",
    "EXCEPT",
    "EXCEPT ALL",
)
DIRECTIONS = ("", "", " DESC", " NULLS FIRST", " DESC NULLS LAST")
FRAMES = (
    "",
    "",
    " GROUPS 1 PRECEDING",
    " RANGE BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
)


def opaque(expression: str) -> str:
    """Hides an expression from the planner of PostgreSQL, for which the runner enables comments.

    Some versions do not sort by a key of a grouping set that a filter makes constant, or ignore a filter on a rank.
    """
    return f"/*opaque(*/{expression}/*)*/"


class QueryGenerator:
    """A scope is a list of the table aliases that an expression can refer to."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.alias_count = 0

    def pick(self, *choices: str | Callable[[], str]) -> str:
        choice = self.random.choice(choices)
        return choice if isinstance(choice, str) else choice()

    def maybe(self, probability: float, clause: Callable[[], str]) -> str:
        return clause() if self.random.random() < probability else ""

    def constant(self) -> str:
        return str(self.random.randint(0, 5))

    def column(self, scope: list[str], names: str = "ab") -> str:
        return f"{self.pick(*scope)}.{self.pick(*names)}"

    def number(self, scope: list[str]) -> str:
        x = self.column(scope)
        y = self.column(scope)
        return self.pick(
            *[x] * 8,
            f"-{x}",
            f"{x} % 3",
            f"({x} + {y}) * 2",
            f"{x} + {y} * 2",
            f"coalesce({x}, {self.constant()})",
            f"nullif({x}, {y})",
            f"CASE WHEN {x} > {y} THEN {x} ELSE {self.constant()} END",
        )

    def condition(self, scope: list[str], depth: int) -> str:
        x = self.number(scope)
        operator = self.pick(*COMPARISONS)
        negation = self.pick("", "NOT ")

        if depth > 0 and self.random.random() < 0.4:
            return self.pick(
                lambda: f"{x} {negation}IN {self.subquery(scope, depth, '{}')}",
                lambda: (
                    f"{self.constant()} {operator} {self.scalar_subquery(scope, depth)}"
                ),
                lambda: f"{negation}EXISTS {self.subquery(scope, depth, '{}')}",
                lambda: (
                    f"{x} {operator} {self.pick('ANY', 'ALL')} {self.subquery(scope, depth, '{}')}"
                ),
                lambda: f"{x} {operator} {self.scalar_subquery(scope, depth)}",
            )

        return self.pick(
            f"{x} {operator} {self.constant()}",
            f"{x} {operator} {self.number(scope)}",
            f"{x} IS {negation}NULL",
            f"({x} IS {negation}DISTINCT FROM {self.column(scope)})",
            f"{x} {negation}IN (1, 2, {self.pick('4', 'NULL')})",
            f"{self.column(scope, 's')} {operator} '{self.pick(*'pqr')}'",
            lambda: f"({self.condition(scope, depth)} OR {self.condition(scope, 0)})",
            lambda: (
                f"{negation}({self.condition(scope, depth)} AND {self.condition(scope, 0)})"
            ),
        )

    def subquery(self, outer: list[str], depth: int, template: str) -> str:
        table, alias = self.table(depth - 1)
        correlation = f" WHERE {self.column([alias])} {self.pick(*COMPARISONS)} {self.column(outer)}"
        where = self.pick(
            "", correlation, correlation, f" WHERE {self.condition([alias], 0)}"
        )
        return f"(SELECT {template.format(self.number([alias]))} FROM {table}{where})"

    def scalar_subquery(self, outer: list[str], depth: int) -> str:
        return self.subquery(
            outer, depth, self.pick("max({})", "min({})", "count({})", "count(*) + 1")
        )

    def aggregate(self, scope: list[str]) -> str:
        x = self.number(scope)
        call = self.pick(
            "count(*)",
            f"count({x})",
            f"count(DISTINCT {x})",
            f"sum({x})",
            f"min({x})",
            f"max({x})",
        )
        return call + self.maybe(
            0.15, lambda: f" FILTER (WHERE {self.condition(scope, 0)})"
        )

    def window(self, values: list[str]) -> str:
        """Returns a call whose result does not depend on the order of peer rows."""
        x = self.pick(*values)
        partition = self.maybe(0.4, lambda: f"PARTITION BY {self.pick(*values)}")
        order = f" ORDER BY {x}{self.pick(*DIRECTIONS)}"
        call = self.pick(
            f"{self.pick('rank()', 'dense_rank()', f'first_value({x})')} OVER ({partition}{order})",
            f"{self.pick('count(*)', f'sum({x})')} OVER ({partition})",
            f"{self.pick('count', 'sum', 'min', 'max')}({self.pick(*values)}) OVER ({partition}{order}{self.pick(*FRAMES)})",
        )
        return opaque(call)

    def table(self, depth: int) -> tuple[str, str]:
        """Returns an item of a FROM clause, and its alias."""
        is_derived = depth > 0 and self.random.random() < 0.4
        source = f"({self.query(depth - 1)})" if is_derived else self.pick(*TABLES)

        self.alias_count += 1
        return f"{source} x{self.alias_count}", f"x{self.alias_count}"

    def source(self, depth: int) -> tuple[str, list[str]]:
        """Returns the FROM and WHERE clauses, and their scope."""
        text, alias = self.table(depth)
        scope = [alias]

        for _ in range(self.random.choice((0, 0, 0, 1, 1, 2))):
            table, alias = self.table(depth)
            names = self.pick("ab", "ab", "s")
            text += f" {self.pick(*JOINS)} {table} ON {self.column(scope, names)} = {self.column([alias], names)}"
            scope.append(alias)
            text += self.maybe(0.3, lambda: f" AND {self.condition(scope, 0)}")

        return f"FROM {text}" + self.maybe(
            0.5, lambda: f" WHERE {self.condition(scope, depth)}"
        ), scope

    def select(self, depth: int) -> str:
        source, scope = self.source(depth)
        a = self.number(scope)
        b = self.number(scope)
        s = self.column(scope, "s")

        match self.pick(
            "rows",
            "rows",
            "distinct on",
            "numbered",
            "total",
            "groups",
            "groups",
            "top",
        ):
            case "rows":
                b = self.pick(
                    b, self.window([a, b]), self.scalar_subquery(scope, depth)
                )
            case "distinct on":
                return f"(SELECT DISTINCT ON (1) {a} AS a, {b} AS b, {s} AS s {source} ORDER BY 1, 2 DESC, 3)"
            case "numbered":
                call = self.pick(
                    "row_number()",
                    "ntile(3)",
                    f"lag({a})",
                    f"lead({a}, 2)",
                    f"sum({a})",
                )
                b = opaque(
                    f"{call} OVER (PARTITION BY {s} ORDER BY {a}{self.pick(*DIRECTIONS)} ROWS 1 PRECEDING)"
                )
            case "total":
                a = self.aggregate(scope)
                b = self.aggregate(scope)
                s = self.pick(f"min({s})", "'q'::text")
            case "groups":
                keys = self.pick(
                    "{}, {}", "{}, {}", "ROLLUP ({}, {})", "GROUPING SETS (({}), ({}))"
                )
                if "(" in keys:
                    a = opaque(a)
                    s = opaque(s)
                source += f" GROUP BY {keys.format(a, s)}"
                source += self.maybe(
                    0.3, lambda: f" HAVING {self.aggregate(scope)} > {self.constant()}"
                )
                b = self.pick(
                    self.aggregate(scope), self.window([a, self.aggregate(scope)])
                )
            case "top":
                b = self.pick(a, self.aggregate(scope), self.window([a]))
                order = f"ORDER BY 1{self.pick(*DIRECTIONS)}{self.limit()}"
                return f"(SELECT {self.pick(a, f'-({a})')} AS a, {b} AS b, 'p'::text AS s {source} GROUP BY {a} {order})"

        return f"SELECT {self.pick('', '', '', 'DISTINCT ')}{a} AS a, {b} AS b, {s} AS s {source}"

    def limit(self) -> str:
        return f" LIMIT {self.random.randint(1, 8)}" + self.maybe(
            0.3, lambda: f" OFFSET {self.constant()}"
        )

    def query(self, depth: int, is_sorted: bool = False) -> str:
        text = self.select(depth)
        text += self.maybe(
            0.15, lambda: f" {self.pick(*SET_OPERATIONS)} {self.select(0)}"
        )
        if not is_sorted and self.random.random() < 0.7:
            return text

        if text.startswith("("):
            text = f"SELECT * FROM ({text}) sorted"
        keys = ", ".join(
            key + self.pick(*DIRECTIONS) for key in self.random.sample("abs", 3)
        )
        return f"{text} ORDER BY {keys}" + self.maybe(0.7, self.limit)
