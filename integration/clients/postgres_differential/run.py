"""Compares Tricord's results with PostgreSQL's, for generated expressions and for integration/sql/results.

    run.py --tricord postgresql://127.0.0.1:5432/default
    run.py --tricord URL --postgres URL --seed 2 --count 2000 --area 'times|casts' --errors

Each difference is reduced to its smallest subexpression and goes to standard error. A JSON summary goes to standard
output. The exit status is 1 if a difference is not documented, or if too few expressions have a value on both servers.
"""

import argparse
import json
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

from comparison import is_equal
from documented import Difference
from expressions import ROWS, Expression, Generator, render_query, typed_literals
from servers import Outcome, Session, temporary_postgres

ZONES = ["UTC", "America/New_York", "Europe/Berlin", "Asia/Kolkata"]
BATCH_SIZE = 8
MIN_EQUAL_SHARE = 0.8
RESULTS = Path(__file__).parents[2] / "sql/results"


def classify(expected: Outcome, actual: Outcome) -> str:
    if actual.is_crash:
        return "crash"
    if actual.error:
        return "both_fail" if expected.error else "clear_error"
    return "equal" if is_equal(expected, actual) else "silent"


class Comparison:
    """Runs expressions on both servers, and collects counts and examples of each class."""

    def __init__(self, postgres: Session, tricord: Session) -> None:
        self.postgres = postgres
        self.tricord = tricord
        self.counts: Counter[str] = Counter()
        self.examples: dict[tuple[str, str], list[str]] = defaultdict(list)

    def evaluate(self, expression: Expression) -> tuple[Outcome, Outcome]:
        batch = [expression]
        return self.postgres.evaluate(batch)[0], self.tricord.evaluate(batch)[0]

    def check_expressions(self, expressions: list[Expression]) -> None:
        # An expression that fails in PostgreSQL would fail its batch in Tricord.
        groups = defaultdict(list)
        for expression in expressions:
            [expected] = self.postgres.evaluate([expression])
            key = expression if expected.error else expression.source()
            groups[key].append((expression, expected))

        for group in groups.values():
            for start in range(0, len(group), BATCH_SIZE):
                batch = group[start : start + BATCH_SIZE]
                outcomes = self.tricord.evaluate([case[0] for case in batch])
                for (expression, expected), actual in zip(batch, outcomes, strict=True):
                    self.check(expression, expected, actual)

    def check(self, expression: Expression, expected: Outcome, actual: Outcome) -> None:
        kind = classify(expected, actual)
        group = re.sub(r"\".*\"|\b\d+|\n.*", "…", actual.error)[:100]
        if kind in ("silent", "crash"):
            difference = self.reduce(expression, expected, actual)
            expression = difference.expression
            expected, actual = difference.postgres, difference.tricord
            name = difference.documented_name
            kind = "documented" if name else kind
            group = name or group or expression.template or f"{expression.type} literal"

        self.record(kind, group, render_query([expression]), expected, actual)

    def record(
        self, kind: str, group: str, query: str, expected: object, actual: object
    ) -> None:
        self.counts[kind] += 1
        self.examples[kind, group].append(
            f"    [{self.tricord.zone}] {query}\n"
            f"        PostgreSQL {expected!s:.200}\n        Tricord    {actual!s:.300}"
        )

    def reduce(
        self, expression: Expression, expected: Outcome, actual: Outcome
    ) -> Difference:
        """Returns the smallest difference of the same class, preferring an undocumented one."""
        kind = classify(expected, actual)
        operands = [self.evaluate(operand) for operand in expression.operands]
        causes = [
            self.reduce(operand, *outcomes)
            for operand, outcomes in zip(expression.operands, operands, strict=True)
            if classify(*outcomes) == kind
        ]
        if not causes:
            rows = [(row, *self.evaluate(row)) for row in split_rows(expression)]
            causes = [self.reduce(*row) for row in rows if classify(*row[1:]) == kind]
        if causes:
            return min(causes, key=lambda cause: cause.documented_name is not None)

        difference = Difference(expression, expected, actual, operands, self.evaluate)
        if difference.documented_name is None:
            for simpler in inline_operands(expression, operands):
                outcomes = self.evaluate(simpler)
                if classify(*outcomes) == kind:
                    # A simpler form must not turn the difference into a documented one.
                    reduced = self.reduce(simpler, *outcomes)
                    if reduced.documented_name is None:
                        return reduced
        return difference

    def check_result_files(self) -> None:
        """Checks that the servers agree on the entries that do not state a deliberate difference."""
        for path in sorted(RESULTS.glob("*.sql")):
            text = path.read_text(encoding="utf-8")
            for query, entry in re.findall(r"(?m)^(.+)\n-- (rows|error):", text):
                expected = self.postgres.query(query)
                actual = self.tricord.query(query)
                kinds = set(map(classify, expected, actual))
                wanted = "equal" if entry == "rows" else "both_fail"
                is_match = kinds == {wanted} and len(expected) == len(actual)
                pairs = list(zip(expected, actual, strict=False))
                pair = next((p for p in pairs if classify(*p) != wanted), pairs[0])
                kind = "entry_equal" if is_match else "entry_differs"
                self.record(kind, path.name, query, *pair)

    def print_examples(self, kinds: list[str], limit: int) -> None:
        groups = sorted(self.examples.items(), key=lambda item: -len(item[1]))
        for wanted in kinds:
            for (kind, group), examples in groups:
                if kind == wanted:
                    shortest = sorted(dict.fromkeys(examples), key=len)[:limit]
                    heading = f"{kind} ({len(examples)}): {group}"
                    print(heading, *shortest, sep="\n", file=sys.stderr)


def split_rows(expression: Expression) -> list[Expression]:
    """Returns a form for each row with constants instead of columns, and one with columns of equal values."""
    if expression.source() != "rows" or expression.type == "window":
        return []
    forms = [
        expression.at_row(row, copies) for copies in (1, ROWS) for row in range(ROWS)
    ]
    return [form for form in dict.fromkeys(forms) if form != expression]


def inline_operands(
    expression: Expression, operands: list[tuple[Outcome, Outcome]]
) -> Iterator[Expression]:
    """Yields the forms in which one operand is replaced with its value in PostgreSQL."""
    for index, operand in enumerate(expression.operands):
        outcome = operands[index][0]
        if operand.template and not outcome.error:
            replaced = list(expression.operands)
            replaced[index] = typed_literals(operand.type, outcome.values)
            yield replace(expression, operands=tuple(replaced))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--tricord", required=True, help="URL of Tricord's PostgreSQL listener")
    add("--postgres", help="URL of PostgreSQL; by default, a temporary server starts")
    add("--count", type=int, default=10_000, help="0 checks only the result files")
    add("--seed", type=int, default=1)
    add("--area", help="regular expression for areas or templates of grammar.txt")
    add("--examples", type=int, default=2, help="examples to print for each group")
    add("--errors", action="store_true", help="also print errors and known differences")
    return parser.parse_args()


def main() -> int:
    options = parse_arguments()
    generator = Generator(options.seed, options.area or ".*")
    expressions = [generator.generate() for _ in range(options.count)]

    server = nullcontext(options.postgres) if options.postgres else temporary_postgres()
    with server as url:
        comparison = Comparison(Session(url), Session(options.tricord))
        if not options.area:
            comparison.check_result_files()
        for index, zone in enumerate(ZONES):
            comparison.postgres.connect(zone)
            comparison.tricord.connect(zone)
            comparison.check_expressions(expressions[index :: len(ZONES)])

    failures = ["entry_differs", "crash", "silent"]
    accepted = ["documented", "clear_error"] if options.errors else []
    comparison.print_examples(accepted + failures, options.examples)

    counts = comparison.counts
    print(json.dumps({"expressions": options.count, **dict(sorted(counts.items()))}))
    if counts["equal"] < MIN_EQUAL_SHARE * options.count:
        print(
            f"fewer than {MIN_EQUAL_SHARE:.0%} of the results are equal",
            file=sys.stderr,
        )
        return 1
    return int(any(counts[kind] for kind in failures))


if __name__ == "__main__":
    sys.exit(main())
