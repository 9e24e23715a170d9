"""The result format of all benchmarks, and its rendering as Markdown."""

import statistics
import sys
from dataclasses import dataclass, field


def progress(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def format_number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def format_table(header: list[str], rows: list[list[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def format_ratio(ratio: float) -> str:
    """Formats a ratio of costs, in bold if the peer wins."""
    text = f"{ratio:.2f}" if ratio < 10 else f"{ratio:.0f}"
    return f"**{text}**" if float(text) > 1 else text


@dataclass
class Table:
    """Figures by row name. In a comparison, each row has Tricord's cost and the peer's."""

    title: str
    columns: list[str]
    is_comparison: bool = False
    # Whether each row is the latency of a query. Such a table also has a median and a worst ratio.
    has_queries: bool = False
    rows: dict[str, list[float]] = field(default_factory=dict)
    # The names of the rows whose results were wrong, or differed between the servers.
    wrong_results: list[str] = field(default_factory=list)

    def add_columns(self, columns: list[dict[str, float]]) -> None:
        """Adds rows, given each column's figures by name."""
        for name in columns[0]:
            self.rows[name] = [figures[name] for figures in columns]

    def ratios(self) -> dict[str, float]:
        rows = self.rows.items() if self.is_comparison else []
        return {name: own / peer for name, (own, peer) in rows if own and peer}

    def render(self, is_brief: bool = False) -> str:
        """Returns Markdown. A brief table omits the queries that Tricord wins, except for its worst."""
        ratios = self.ratios()
        header = [self.title, *self.columns]
        cells = {
            name: list(map(format_number, values)) for name, values in self.rows.items()
        }

        if self.is_comparison:
            header.append("Ratio")
            for name, row in cells.items():
                row.append(format_ratio(ratios[name]) if name in ratios else "")

        if self.has_queries:
            if is_brief:
                threshold = min(1, max(ratios.values()))
                cells = {n: row for n, row in cells.items() if ratios[n] >= threshold}
            median = format_ratio(statistics.median(ratios.values()))
            cells = {f"Median of {len(ratios)} queries": ["", "", median]} | cells

        text = format_table(header, [[name, *row] for name, row in cells.items()])
        if self.wrong_results:
            text += (
                f"\n**Wrong or differing results:** {'; '.join(self.wrong_results)}.\n"
            )
        return text
