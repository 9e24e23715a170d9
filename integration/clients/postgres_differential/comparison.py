"""Decides whether two results are equal. Their types may differ if the values are the same."""

import json
import math
import re
from decimal import Decimal

from servers import Outcome

TOLERANCES = {"numeric": 1e-14, "float8": 1e-14, "float4": 1e-6}
NUMBER_TYPES = {"int2", "int4", "int8", *TOLERANCES}
TIME_TYPES = {"date", "timestamp", "timestamptz"}
ARRAY_ELEMENT = re.compile(r'"((?:[^"\\]|\\.)*)"|([^{},]+)', re.DOTALL)


def is_equal(expected: Outcome, actual: Outcome) -> bool:
    """Returns whether both outcomes have values, and the values are equal."""
    if expected.error or actual.error or len(expected.values) != len(actual.values):
        return False
    return all(
        is_value_equal(left, right, expected.type, actual.type)
        for left, right in zip(expected.values, actual.values, strict=True)
    )


def is_value_equal(
    expected: str | None, actual: str | None, expected_type: str, actual_type: str
) -> bool:
    if expected == actual or expected is None or actual is None:
        return expected == actual

    if expected_type.endswith("[]"):
        return is_equal(
            parse_array(expected, expected_type), parse_array(actual, actual_type)
        )
    if {expected_type, actual_type} <= NUMBER_TYPES:
        if expected_type not in TOLERANCES:
            return Decimal(expected) == Decimal(actual)
        tolerance = TOLERANCES[expected_type]
        return math.isclose(float(expected), float(actual), rel_tol=tolerance)
    if expected_type in ("json", "jsonb"):
        return is_json_equal(expected, actual)
    if expected_type != actual_type and {expected_type, actual_type} <= TIME_TYPES:
        return local_time(expected) == local_time(actual)
    return False


def parse_array(text: str, array_type: str) -> Outcome:
    elements = tuple(
        None if bare == "NULL" else bare or re.sub(r"\\(.)", r"\1", quoted)
        for quoted, bare in ARRAY_ELEMENT.findall(text)
    )
    return Outcome(elements, array_type.removesuffix("[]"))


def is_json_equal(expected: str, actual: str) -> bool:
    def parse(text: str) -> str:
        value = json.loads(text, parse_int=parse_number, parse_float=parse_number)
        return json.dumps(value, sort_keys=True)

    def parse_number(text: str) -> float:
        return float(f"{float(text):.14e}") + 0.0

    try:
        return parse(expected) == parse(actual)
    except ValueError:
        return False


def local_time(text: str) -> str:
    """Removes the UTC offset and a time of midnight."""
    return re.sub(r"(:[\d.]+)[+-][\d:]+", r"\1", text).replace(" 00:00:00", "")
