"""Sends queries through the PostgreSQL protocol, and runs a temporary PostgreSQL server."""

import os
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psycopg
from expressions import Expression, render_query
from psycopg.pq import ConnStatus, DiagnosticField, ExecStatus

CRASH_MESSAGE = re.compile(r"internal error|panic|bug in DataFusion", re.IGNORECASE)


@dataclass(frozen=True)
class Outcome:
    """One result column in the protocol's text format, or an error."""

    values: tuple[str | None, ...] = ()
    type: str = ""
    error: str = ""
    is_crash: bool = False

    def __str__(self) -> str:
        values = ", ".join("NULL" if v is None else repr(v) for v in self.values)
        return f"error: {self.error}" if self.error else f"{values} ({self.type})"


class Session:
    """A connection to either server, which reconnects if it is lost."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.connect("UTC")

    def connect(self, zone: str) -> None:
        self.zone = zone
        self.connection = psycopg.connect(self.url, autocommit=True)
        self.connection.execute("SET statement_timeout = '20s'")
        self.connection.execute(f"SET TIME ZONE '{zone}'")

    def query(self, text: str) -> list[Outcome]:
        """Returns an outcome for each column, or a single one with the error."""
        result = self.connection.pgconn.exec_(text.encode())
        if self.connection.pgconn.status != ConnStatus.OK:
            self.connect(self.zone)
            return [Outcome(error="the connection was lost", is_crash=True)]

        if result.status != ExecStatus.TUPLES_OK:
            message = result.error_field(DiagnosticField.MESSAGE_PRIMARY).decode()
            is_internal = result.error_field(DiagnosticField.SQLSTATE) == b"XX000"
            is_crash = is_internal or bool(CRASH_MESSAGE.search(message))
            return [Outcome(error=message, is_crash=is_crash)]

        outcomes = []
        for column in range(result.nfields):
            cells = [result.get_value(row, column) for row in range(result.ntuples)]
            values = tuple(None if cell is None else cell.decode() for cell in cells)
            outcomes.append(Outcome(values, type_name(result.ftype(column))))
        return outcomes

    def evaluate(self, batch: list[Expression]) -> list[Outcome]:
        """Evaluates expressions in one query, and bisects the batch if the query fails."""
        outcomes = self.query(render_query(batch))
        if len(outcomes) == len(batch):
            return outcomes

        middle = len(batch) // 2
        return self.evaluate(batch[:middle]) + self.evaluate(batch[middle:])


def type_name(oid: int) -> str:
    info = psycopg.postgres.types.get(oid)
    if info is None:
        return "text"
    return f"{info.name}[]" if oid == info.array_oid else info.name


@contextmanager
def temporary_postgres() -> Iterator[str]:
    """Runs a server on the loopback interface, and yields its URL."""
    # Debian keeps the server's programs out of the search path.
    directories = sorted(map(str, Path("/usr/lib/postgresql").glob("*/bin")))
    search_path = os.pathsep.join([*reversed(directories), os.environ["PATH"]])
    pg_ctl = shutil.which("pg_ctl", path=search_path)
    if pg_ctl is None:
        raise SystemExit("pg_ctl is missing; install PostgreSQL or pass --postgres")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]

    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory(dir="/tmp" if user else None) as directory:
        if user:
            shutil.chown(directory, user)

        def control(*arguments: str) -> None:
            command = [pg_ctl, "--silent", "--pgdata=data", *arguments]
            subprocess.run(command, check=True, cwd=directory, user=user)

        control("init", "-o", "-U postgres -A trust -E UTF8 --locale=C.UTF-8 --no-sync")
        control("start", "--log=log", "-o", f"-h 127.0.0.1 -p {port} -k '' -F")
        try:
            yield f"postgresql://postgres@127.0.0.1:{port}/postgres"
        finally:
            control("stop", "--mode=immediate")
