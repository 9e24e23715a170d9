"""Formats measurements as Markdown tables."""

import statistics
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field

from bench.workloads.backends import Backend


def progress(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def format_number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def format_table(header: list[str], rows: list[list[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


@dataclass
class Table:
    """One column per backend, followed by the ratios of the first backend to each of the others."""

    title: str
    backends: list[Backend]
    rows: list[list[str]] = field(default_factory=list)
    # The measurements in which a Tricord build returned a wrong result.
    wrong_results: list[str] = field(default_factory=list)

    def add(
        self,
        name: str,
        values: Sequence[float],
        target: str = "",
        correct: Sequence[bool] = (),
    ) -> None:
        """Adds a row. A target that ends in × applies to the ratio to the peer."""
        cells = [format_number(value) for value in values]
        for index, is_correct in enumerate(correct):
            if not is_correct:
                cells[index] += " (wrong result)"
                if self.backends[index].is_tricord:
                    self.wrong_results.append(f"{self.backends[index].name}: {name}")
        ratios = [f"{values[0] / value:.2f}" if value else "" for value in values[1:]]
        self.rows.append([name, *cells, *ratios, target])

    def add_medians(self, results: list[list[dict[str, float]]]) -> None:
        """Adds a row per figure, given each backend's figures in each round."""
        for name in results[0][0]:
            values = [[figures[name] for figures in rounds] for rounds in results]
            self.add(name, list(map(statistics.median, values)))

    def render(self) -> str:
        names = [backend.name for backend in self.backends]
        ratios = [f"Ratio to {name}" for name in names[1:]]
        header = [self.title, *names, *ratios, "Target"]
        if not any(row[-1] for row in self.rows):
            return format_table(header[:-1], [row[:-1] for row in self.rows])
        return format_table(header, self.rows)
