"""The deliberate differences from PostgreSQL, by their names in docs/reference/sql-differences.md."""

import math
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cached_property

from comparison import NUMBER_TYPES, is_equal
from expressions import Expression, typed_literals
from servers import Outcome

Evaluator = Callable[[Expression], tuple[Outcome, Outcome]]


@dataclass(frozen=True)
class Difference:
    """An expression with different results, although its operands have equal results."""

    expression: Expression
    postgres: Outcome
    tricord: Outcome
    # The outcomes of the operands in PostgreSQL and in Tricord.
    operands: list[tuple[Outcome, Outcome]]
    evaluate: Evaluator

    @cached_property
    def documented_name(self) -> str | None:
        if self.tricord.is_crash:
            return None
        return next((name for name, test in DOCUMENTED.items() if test(self)), None)

    def has_error(self, pattern: str) -> bool:
        return bool(re.search(pattern, self.postgres.error))

    def has_template(self, pattern: str) -> bool:
        return bool(re.search(pattern, self.expression.template))

    def is_explained_by(
        self, rewrite: Callable[[Expression, Outcome, Outcome], Expression | None]
    ) -> bool:
        """Returns whether PostgreSQL returns Tricord's result after some operands are rewritten."""
        pairs = zip(self.expression.operands, self.operands, strict=True)
        operands = tuple(rewrite(node, *outcomes) or node for node, outcomes in pairs)
        if operands == self.expression.operands:
            return False
        rewritten, _ = self.evaluate(replace(self.expression, operands=operands))
        return is_equal(rewritten, self.tricord)

    def is_close(self, relative: float, absolute: float) -> bool:
        """Returns whether the results are numbers that differ by at most these tolerances."""
        if not {self.postgres.type, self.tricord.type} <= NUMBER_TYPES:
            return False
        pairs = zip(self.postgres.values, self.tricord.values, strict=True)
        return all(
            a == b
            or (
                a
                and b
                and math.isclose(float(a), float(b), rel_tol=relative, abs_tol=absolute)
            )
            for a, b in pairs
        )


def as_bigint(
    node: Expression, postgres: Outcome, tricord: Outcome
) -> Expression | None:
    is_wider = (postgres.type, tricord.type) == ("int4", "int8")
    is_value = node.type == "int"
    return Expression("big", "$int::bigint", (node,)) if is_wider and is_value else None


def as_double(
    node: Expression, postgres: Outcome, tricord: Outcome
) -> Expression | None:
    is_double = (postgres.type, tricord.type) == ("numeric", "float8")
    return Expression("float", "$num::float8", (node,)) if is_double else None


def as_in_tricord(
    node: Expression, postgres: Outcome, tricord: Outcome
) -> Expression | None:
    """Replaces a number with Tricord's, which may have other last digits or trailing zeros."""
    has_other_digits = (
        node.type in ("num", "float") and postgres.values != tricord.values
    )
    return (
        typed_literals(node.type, tricord.values)
        if has_other_digits and tricord.values
        else None
    )


def is_numeric_rounding(difference: Difference) -> bool:
    is_numeric = difference.postgres.type == "numeric"
    return (
        (is_numeric and difference.is_close(1e-12, 1e-15))
        or difference.is_explained_by(as_in_tricord)
        or (is_numeric and difference.is_explained_by(as_double))
    )


def is_nanosecond_precision(difference: Difference) -> bool:
    """Returns whether the result or an operand has digits beyond microseconds in Tricord."""
    for node in (difference.expression, *difference.expression.operands):
        if node.type in ("time", "ts", "tstz", "interval"):
            template = "extract(nanosecond FROM $time)::bigint % 1000"
            _, digits = difference.evaluate(Expression("big", template, (node,)))
            if set(digits.values) - {"0", None}:
                return True
    return False


def is_other_json_type(difference: Difference) -> bool:
    if set(difference.tricord.values) != {None}:
        return False
    if difference.has_template(r"^\$json ->>? \$small$"):
        document, _ = difference.operands[0]
        return not document.values[0].startswith(("[", "{"))
    return difference.has_error("^cannot (delete from|get array length)")


def is_unused_error(difference: Difference) -> bool:
    """Returns whether only PostgreSQL evaluates a failing operand that cannot change the result."""
    has_same_error = any(
        left.error and left.error == difference.postgres.error and right.error
        for left, right in difference.operands
    )
    is_null = set(difference.tricord.values) == {None}
    return has_same_error and (is_null or difference.has_template(r"^(coalesce|mod)\(| % "))


def is_unpadded(difference: Difference) -> bool:
    values = tuple(value and value.rstrip(" ") for value in difference.postgres.values)
    return difference.postgres.type == "bpchar" and values == difference.tricord.values


def is_exact_aggregate(difference: Difference) -> bool:
    is_statistic = difference.has_template(r"^(sum|avg|stddev|var|corr|regr_)")
    has_overflow = difference.has_error("value out of range: overflow")
    return is_statistic and (has_overflow or difference.is_close(1e-9, 1e-12))


def is_same_length(difference: Difference) -> bool:
    """Returns whether an aggregate returns intervals of equal length in other units."""
    if not difference.has_template(r"^(percentile_cont|sum|avg)\(|^(min|max)\(.* OVER"):
        return False
    if {difference.postgres.type, difference.tricord.type} != {"interval"}:
        return False
    sides = (difference.postgres, difference.tricord)
    operands = tuple(typed_literals("interval", side.values) for side in sides)
    same, _ = difference.evaluate(
        Expression("bool", "$interval IS NOT DISTINCT FROM $interval", operands)
    )
    return set(same.values) == {"t"}


DOCUMENTED: dict[str, Callable[[Difference], bool]] = {
    "Integer width": lambda d: d.is_explained_by(as_bigint),
    "Shifts": lambda d: d.has_template(r" (<<|>>) ") and d.postgres.type == "int4",
    "Negative zero": lambda d: (
        d.has_template(r"OVER \(ORDER BY \$float")
        and any("-0" in left.values for left, _ in d.operands)
    ),
    "Digits of `numeric`": is_numeric_rounding,
    "Underflow": lambda d: (
        d.has_error("underflow") and d.tricord.values in [("0",), ("-0",)]
    ),
    "Exact aggregates": is_exact_aggregate,
    "Nanoseconds": is_nanosecond_precision,
    "Aggregates of intervals": is_same_length,
    "`char(n)`": is_unpadded,
    "`LIKE` with a final backslash": lambda d: d.has_error("must not end with escape"),
    "Word boundaries": lambda d: any(r"\bW" in left.values for left, _ in d.operands),
    "JSON of another type": is_other_json_type,
    "Unused arguments": is_unused_error,
    "Additional argument types": lambda d: d.has_error(
        r"input has type unknown|(min|max)\(boolean\)|smallint to boolean|containing months"
        r"|to_hex\(smallint\)"
    ),
}
