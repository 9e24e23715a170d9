"""Database access, serving and deployable defects for the Python services."""

import logging
import os
import random
import threading
import time
from typing import Any

import flask
import psycopg2
import waitress

DEFECT = os.environ["DEFECT"]
SEVERITY = float(os.environ["SEVERITY"])

thread_state = threading.local()


def execute(sql: str, *parameters: int) -> list[tuple[Any, ...]]:
    """Runs a statement on the thread's connection, and returns its rows."""
    if not hasattr(thread_state, "connection") or thread_state.connection.closed:
        thread_state.connection = psycopg2.connect(os.environ["DATABASE_URL"])
        thread_state.connection.autocommit = True

    with thread_state.connection.cursor() as cursor:
        cursor.execute(sql, parameters)
        return cursor.fetchall() if cursor.description else []


def apply_defects() -> None:
    if DEFECT == "slow":
        time.sleep(SEVERITY)
    if DEFECT == "throws" and random.random() < SEVERITY:
        flask.request.headers.get("Accept-Currency").upper()
    if DEFECT == "rejects" and random.random() < SEVERITY:
        flask.abort(400)


def serve(app: flask.Flask) -> None:
    app.logger.setLevel(logging.INFO)
    app.add_url_rule("/healthz", "health", lambda: "ok")
    waitress.serve(app, host="127.0.0.1", port=int(os.environ["PORT"]), threads=6)
