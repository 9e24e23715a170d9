"""Runs psql's commands and Grafana's statements against the PostgreSQL port in the first argument."""

import signal
import subprocess
import sys
import time

from postgres_cases import LONG_QUERY, check, eventually

PSQL = [
    "psql",
    "--no-psqlrc",
    "-At",
    "-v",
    "ON_ERROR_STOP=1",
    f"postgresql://ann@127.0.0.1:{sys.argv[1]}/shop",
]
SEARCH_PATH = "string_to_array(current_setting('search_path'), ',')"
VISIBLE_SCHEMA = (
    "quote_ident(table_schema) IN (SELECT CASE WHEN trim(s[i]) = '\"$user\"' THEN user ELSE trim(s[i]) END"
    f" FROM generate_series(array_lower({SEARCH_PATH}, 1), array_upper({SEARCH_PATH}, 1)) AS i, {SEARCH_PATH} s)"
)


def psql(script, *flags):
    result = subprocess.run(
        [*PSQL, *flags],
        input=script,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert result.returncode == 0 and not result.stderr, f"{script}: {result.stderr}"
    return result.stdout.splitlines()


for script, line in [
    (r"\dt", "public|spans|table|tricord"),
    (r"\d", "public|logs|table|tricord"),
    (r"\d spans", "time|timestamp with time zone|||"),
    (r"\dn", "public|tricord"),
    (r"\d+ tables.owners", "team|text||||extended|||"),
    (r"\l", "shop|tricord|UTF8|C|C.UTF-8||libc|"),
    (r"\du ann", "ann||{}"),
    ("SELECT 'tables.owners'::regclass, 20::regtype", "tables.owners|bigint"),
    ("SELECT count(*) FROM pg_index", "0"),
    ("\\t off\nSELECT attrelid::regclass FROM pg_attribute LIMIT 1", "attrelid"),
    (r"COPY (SELECT E'a\tb\\', NULL) TO STDOUT", r"a\tb\\" + "\t" + r"\N"),
    ("COPY (SELECT 'a\"b', '', NULL) TO STDOUT CSV DELIMITER ';'", '"a""b";"";'),
    ("COPY samples (job, value) TO STDOUT (FORMAT csv, HEADER)", "job,value"),
    ("PREPARE twice(int) AS SELECT $1 * 2; EXECUTE twice(20 + 1)", "42"),
    (
        "SET TIME ZONE 'asia/tokyo'; SELECT '2026-01-02T00:00:00Z'::timestamptz",
        "2026-01-02 09:00:00+09",
    ),
    ("SELECT current_user, current_database(), current_schema()", "ann|shop|public"),
    (
        "SELECT true, 1.5::real, 1e300::float8, 'ab'::bytea, ARRAY['a b', NULL]",
        r't|1.5|1e+300|\x6162|{"a b",NULL}',
    ),
    (
        "SELECT '2026-01-02T03:04:05.123456789Z'::timestamptz",
        "2026-01-02 03:04:05.123456+00",
    ),
    ("\\set job web\nSELECT value FROM samples WHERE job = :'job'", "2"),
    # Grafana's PostgreSQL data source
    ("SELECT current_setting('server_version_num')::int/100 as version", "1600"),
    (
        (
            f"SELECT CASE WHEN {VISIBLE_SCHEMA} THEN quote_ident(table_name) END"
            f" FROM information_schema.tables ORDER BY CASE WHEN {VISIBLE_SCHEMA} THEN 0 ELSE 1 END, 1"
        ),
        "samples",
    ),
    (
        (
            'SELECT quote_ident(column_name) AS "column", data_type AS "type" FROM information_schema.columns'
            " WHERE CASE WHEN array_length(parse_ident('samples'), 1) = 2"
            " THEN quote_ident(table_name) = (parse_ident('samples'))[2]"
            f" ELSE quote_ident(table_name) = 'samples' AND {VISIBLE_SCHEMA} END"
        ),
        "value|double precision",
    ),
]:
    lines = psql(script)
    assert line in lines, f"{script}: {lines}"

check(psql("SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'"), [])
check(psql("", "-c", "-- ping"), [])
check(psql(r"\df"), [])
check(
    psql(
        "", "-c", "SELECT ';'; SET statement_timeout = '1min'; SHOW statement_timeout"
    ),
    [";", "SET", "1min"],
)
[point] = psql(
    'SELECT floor(extract(epoch from time)/60)*60 AS "time", sum(value) FROM samples'
    " WHERE time BETWEEN '2020-01-01T00:00:00Z' AND '2200-01-01T00:00:00.5Z' GROUP BY 1 ORDER BY 1"
)
seconds, total = map(float, point.split("|"))
assert seconds > 1.6e9 and seconds % 60 == 0 and total == 2, point


def is_canceled():
    """Interrupts a long query. If SIGINT arrives before psql has sent it, psql exits without an error."""
    with subprocess.Popen(
        [*PSQL, "-c", "SELECT 1", "-c", LONG_QUERY],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as client:
        check(client.stdout.readline(), "1\n")
        time.sleep(0.1)
        eventually(
            lambda: client.send_signal(signal.SIGINT) or client.poll() is not None
        )
        return "canceling statement" in client.stderr.read()


eventually(is_canceled)
print("{}")
