"""Tests TLS, passwords, tokens and tenants. Takes the port and the directory with ca.pem and access.yaml."""

import hashlib
import sys
from pathlib import Path

import psycopg
from postgres_cases import check, eventually

PORT, DIRECTORY = sys.argv[1], Path(sys.argv[2])
USERS = "users: {ann: {tenants: [shop], rights: [read]}, sender: {tenants: [shop], rights: [write]}}\n"
TOKEN_HASH = hashlib.sha256(b"abc").hexdigest()
TOKENS = f"tokens: {{grafana: {{sha256: ['{TOKEN_HASH}'], tenants: [shop, pay], rights: [read]}}}}\n"


def connect(user, password, database, sslmode="verify-full"):
    url = f"postgresql://{user}:{password}@127.0.0.1:{PORT}/{database}"
    return psycopg.connect(
        url, sslmode=sslmode, sslrootcert=DIRECTORY / "ca.pem", autocommit=True
    )


def read(open_connection):
    """Returns the tenant's only sample, or the error message."""
    try:
        return open_connection().execute("SELECT value FROM samples").fetchone()[0]
    except psycopg.Error as error:
        return str(error)


def read_as(*login):
    return read(lambda: connect(*login))


(DIRECTORY / "access.yaml").write_text(USERS + TOKENS)
eventually(lambda: read_as("token", "abc", "pay") == 3)
check(read_as("token", "abc", "shop"), 2)
for database in ("shop", "ann", "postgres"):
    check(read_as("ann", "secret", database), 2, database)
for login, expected in [
    (("ann", "secret", "shop", "disable"), "requires TLS"),
    (("ann", "wrong", "shop"), "invalid user name, password or token"),
    (("token", "wrong", "shop"), "invalid user name, password or token"),
    (("ann", "secret", "pay"), "is denied"),
    (("ann", "secret", "default"), "is denied"),
    (("token", "abc", "postgres"), "database name"),
    (("sender", "secret", "shop"), "requires the read permission"),
]:
    result = read_as(*login)
    assert expected in str(result), f"{login}: {result}"

# Revoking a token ends the sessions that use it.
session = connect("token", "abc", "pay")
(DIRECTORY / "access.yaml").write_text(USERS)
eventually(lambda: read(lambda: session) != 3 and session.closed)
assert "invalid user name, password or token" in read_as("token", "abc", "pay")
print("{}")
