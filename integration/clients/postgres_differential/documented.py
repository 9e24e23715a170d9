"""The deliberate differences from PostgreSQL, by their names in docs/reference/sql-differences.md."""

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


DOCUMENTED: dict[str, Callable[[Difference], bool]] = {
    "Integer literals": is_wider_integer,
}
