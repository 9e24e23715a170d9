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

    def rounding_error(self) -> float:
        """Returns the value of the 15th digit of the largest operand."""
        numbers = [left for left, _ in self.operands if left.type in NUMBER_TYPES]
        values = [
            abs(float(value or 0)) for number in numbers for value in number.values
        ]
        return max(filter(math.isfinite, values), default=0) * 1e-15


def as_bigint(
    node: Expression, postgres: Outcome, tricord: Outcome
) -> Expression | None:
    is_wider = node.type == "int" and (postgres.type, tricord.type) == ("int4", "int8")
    return Expression("big", "$int::bigint", (node,)) if is_wider else None


def as_shifted(
    node: Expression, postgres: Outcome, tricord: Outcome
) -> Expression | None:
    return as_bigint(node, postgres, replace(tricord, type="int8"))


def as_double(
    node: Expression, postgres: Outcome, tricord: Outcome
) -> Expression | None:
    is_double = (postgres.type, tricord.type) == ("numeric", "float8")
    return Expression("float", "$num::float8", (node,)) if is_double else None


def as_in_tricord(
    node: Expression, postgres: Outcome, tricord: Outcome
) -> Expression | None:
    """Replaces a value with Tricord's, whose numbers may have other last digits or trailing zeros."""
    has_other_digits = (
        node.type in ("num", "float", "json") and postgres.values != tricord.values
    )
    if has_other_digits and tricord.values:
        return typed_literals(node.type, tricord.values)
    return None


def is_wider_integer(difference: Difference) -> bool:
    is_shift = (
        difference.has_template("<<|>> \\$small$")
        and difference.expression.type == "int"
    )
    return difference.is_explained_by(as_shifted if is_shift else as_bigint)


def is_numeric_rounding(difference: Difference) -> bool:
    if difference.is_explained_by(as_in_tricord):
        return True
    if difference.has_template(r"^width_bucket\(\$num"):
        return difference.rounding_error() > 1 and difference.is_close(0, 1)

    is_remainder = difference.has_template(r"^mod\(| % ")
    tolerance = max(1e-15, difference.rounding_error() if is_remainder else 0)
    return difference.postgres.type == "numeric" and (
        difference.is_close(1e-12, tolerance) or difference.is_explained_by(as_double)
    )


def has_other_numeric_text(difference: Difference) -> bool:
    if difference.expression.type != "text" or not difference.has_template(r"\$num"):
        return False

    sides = (difference.postgres, difference.tricord)
    if difference.has_template("^array_to_string") and not difference.postgres.error:
        left, right = (
            Outcome(tuple("|".join(s.values).split("|")), "numeric") for s in sides
        )
        elements = replace(difference, postgres=left, tricord=right)
        return len(left.values) == len(right.values) and elements.is_close(1e-14, 1e-15)

    texts = {re.sub(r"\.0+\b|(\.\d+?)0+\b", r"\1", str(side.values)) for side in sides}
    return len(texts) == 1 and not difference.has_template("^to_char|numeric\\(")


def has_negative_zero(difference: Difference) -> bool:
    is_affected = difference.has_template(
        r"^array_agg\(i ORDER BY \$float|^\$json::text"
    )
    return is_affected and "-0" in difference.operands[0][1].values


def is_exact_aggregate(difference: Difference) -> bool:
    is_statistic = difference.has_template("^(sum|avg|stddev|var|corr|regr_)")
    has_overflow = difference.has_error("value out of range: overflow")
    is_close = difference.is_close(1e-9, difference.rounding_error())
    return is_statistic and (has_overflow or is_close)


def has_nanoseconds(difference: Difference) -> bool:
    """Returns whether the result or an operand has digits beyond microseconds in Tricord."""
    template = "extract(nanosecond FROM $time)::bigint % 1000"
    for node in (difference.expression, *difference.expression.operands):
        if node.type in ("time", "ts", "tstz", "interval"):
            _, digits = difference.evaluate(Expression("big", template, (node,)))
            is_operand = node is not difference.expression
            if set(digits.values) - {"0", None} and (
                is_operand or is_within_microsecond(difference)
            ):
                return True
    return False


def is_within_microsecond(difference: Difference) -> bool:
    sides = (difference.postgres, difference.tricord)
    if difference.postgres.error:
        return False

    name = (
        "interval"
        if difference.postgres.type == "interval"
        else difference.expression.type
    )
    operands = tuple(typed_literals(name, side.values) for side in sides)
    template = "coalesce($time - $time BETWEEN '-1 us' AND '1 us', true)"
    is_close, _ = difference.evaluate(Expression("bool", template, operands))
    has_same_nulls = len({tuple(v is None for v in side.values) for side in sides}) == 1
    return has_same_nulls and set(is_close.values) == {"t"}


def has_other_units(difference: Difference) -> bool:
    return (
        difference.has_template(r"^(percentile_cont|sum|avg)\(|^(min|max)\(.* OVER")
        and difference.postgres.type == "interval"
        and is_within_microsecond(difference)
    )


def is_unpadded(difference: Difference) -> bool:
    values = tuple(value and value.rstrip(" ") for value in difference.postgres.values)
    trimmed = tuple(value and value.rstrip(" ") for value in difference.tricord.values)
    return difference.postgres.type == "bpchar" and values == trimmed


def is_other_json_type(difference: Difference) -> bool:
    if set(difference.tricord.values) != {None}:
        return False
    if difference.has_template(r"^\$json ->>? \$small$"):
        document, _ = difference.operands[0]
        return not any(value and value[0] in "[{" for value in document.values)
    return difference.has_error("^cannot (delete from|get array length)")


def is_null_element_order(difference: Difference) -> bool:
    has_null = any(re.search("[{,]NULL", str(left)) for left, _ in difference.operands)
    return has_null and difference.has_template(r"^\$ints [<>]=? ")


def is_unused_error(difference: Difference) -> bool:
    """Returns whether only PostgreSQL evaluates a failing operand that cannot change the result."""
    errors = {
        left.error for left, right in difference.operands if left.error and right.error
    }
    can_skip = (
        difference.expression.type in ("bool", "window")
        or difference.has_template(r"^(coalesce|mod)\(|^CASE | % ")
        or None in difference.tricord.values
    )
    return difference.postgres.error in errors and can_skip


DOCUMENTED: dict[str, Callable[[Difference], bool]] = {
    "Integer width": is_wider_integer,
    "Digits of `numeric`": is_numeric_rounding,
    "Text of `numeric`": has_other_numeric_text,
    "Underflow": lambda d: (
        d.has_error("underflow") and d.tricord.values in [("0",), ("-0",)]
    ),
    "Negative zero": has_negative_zero,
    "Exact aggregates": is_exact_aggregate,
    "Nanoseconds": has_nanoseconds,
    "Aggregates of intervals": has_other_units,
    "`char(n)`": is_unpadded,
    "`LIKE` with a final backslash": lambda d: d.has_error("must not end with escape"),
    "Word boundaries": lambda d: any(r"\bW" in left.values for left, _ in d.operands),
    "JSON of another type": is_other_json_type,
    "Order of arrays": is_null_element_order,
    "Unused arguments": is_unused_error,
    "Additional argument types": lambda d: d.has_error(
        r"type unknown|is not unique|(min|max)\(boolean|smallint to bool|containing months"
    ),
}
