"""The deliberate differences from PostgreSQL, by their names in docs/reference/sql-differences.md."""

import re
from collections.abc import Callable
from dataclasses import dataclass

from expressions import Expression
from servers import Outcome


@dataclass(frozen=True)
class Difference:
    """An expression with different results, although its operands have equal results."""

    expression: Expression
    postgres: Outcome
    tricord: Outcome
    # The outcomes of the operands in PostgreSQL and in Tricord.
    operands: list[tuple[Outcome, Outcome]]

    def documented_name(self) -> str | None:
        return next((name for name, test in DOCUMENTED.items() if test(self)), None)


def is_wider_integer(difference: Difference) -> bool:
    is_overflow = difference.postgres.error == "integer out of range"
    operand_types = [(left.type, right.type) for left, right in difference.operands]
    is_wider = difference.tricord.type == "int8" and ("int4", "int8") in operand_types
    return is_overflow and is_wider


def fails_only_in_postgres(message: str) -> Callable[[Difference], bool]:
    return lambda difference: message in difference.postgres.error


def has_template(*templates: str) -> Callable[[Difference], bool]:
    return lambda difference: difference.expression.template in templates


def is_other_json_type(difference: Difference) -> bool:
    if not has_template("$json -> $small", "$json ->> $small")(difference):
        return fails_only_in_postgres("cannot get array length")(difference)
    document, _ = difference.operands[0]
    return any(value[0] not in "[{" for value in document.values if value)


def has_nanoseconds(difference: Difference) -> bool:
    return bool(re.search(r":\d\d\.\d{7}", difference.expression.render([]))) or any(
        re.search(r":\d\d\.\d{7}", value or "")
        for operand, _ in difference.operands
        for value in operand.values
    )


def is_unused_error(difference: Difference) -> bool:
    is_coalesce = difference.expression.template.startswith("coalesce(")
    return is_coalesce and any(operand.error for operand, _ in difference.operands[1:])


def is_null_element_order(difference: Difference) -> bool:
    has_null = any("NULL" in str(operand) for operand, _ in difference.operands)
    return has_null and difference.expression.template.startswith(("$ints <", "$ints >"))


DOCUMENTED: dict[str, Callable[[Difference], bool]] = {
    "Integer literals": is_wider_integer,
    "`char(n)`": has_template("$text::char(2)"),
    "`LIKE` with a final backslash": fails_only_in_postgres("must not end with escape"),
    "Regular expressions": lambda difference: "\\bW" in difference.expression.render([]),
    "Untyped literals": fails_only_in_postgres("input has type unknown"),
    "JSON of another type": is_other_json_type,
    "Nanoseconds": has_nanoseconds,
    "`date_bin` with months": fails_only_in_postgres("containing months or years"),
    "Unused arguments": is_unused_error,
    "Order of arrays": is_null_element_order,
    "Nested arrays": has_template("array_ndims($ints)"),
}
