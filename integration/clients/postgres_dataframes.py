"""Reads the schema and rows with SQLAlchemy, pandas, ADBC and ODBC from the PostgreSQL port in the first argument."""

import sys

import adbc_driver_postgresql.dbapi as adbc
import pandas
import pyodbc
import sqlalchemy
from postgres_cases import TYPES, check

PORT = sys.argv[1]
ADDRESS = f"ann@127.0.0.1:{PORT}/shop"
COLUMNS = ["time", "name", "job", "instance", "labels", "value", "histogram"]
NUMBERS = "SELECT x FROM generate_series(1, 25) AS a(x) ORDER BY x"


def check_sqlalchemy():
    engine = sqlalchemy.create_engine(f"postgresql+psycopg://{ADDRESS}")
    inspector = sqlalchemy.inspect(engine)
    assert {"public", "tables"} <= set(inspector.get_schema_names())
    assert {"logs", "samples", "spans"} <= set(inspector.get_table_names())
    check(inspector.get_table_names("tables"), ["owners"])
    check(inspector.get_view_names(), [])
    check(inspector.has_table("unknown"), False)

    samples = sqlalchemy.Table("samples", sqlalchemy.MetaData(), autoload_with=engine)
    check(samples.columns.keys()[: len(COLUMNS)], COLUMNS)
    check(
        (samples.c.time.type.timezone, samples.c.value.type.python_type), (True, float)
    )
    check(pandas.read_sql_table("owners", engine, "tables")["team"].tolist(), ["pay"])

    with engine.connect() as connection:
        query = sqlalchemy.select(samples.c.value).where(samples.c.job == "web")
        check(pandas.read_sql_query(query, connection)["value"].tolist(), [2])
        streaming = connection.execution_options(stream_results=True)
        chunks = pandas.read_sql_query(NUMBERS, streaming, chunksize=10)
        check([len(chunk) for chunk in chunks], [10, 10, 5])

    other_tenant = sqlalchemy.create_engine(engine.url.set(database="pay"))
    check(sqlalchemy.inspect(other_tenant).get_table_names("tables"), [])


def check_adbc():
    with adbc.connect(f"postgresql://{ADDRESS}") as connection:
        with connection.cursor() as cursor:
            # The driver returns numeric values as text, and intervals as tuples.
            cases = [case for case in TYPES if case[1][:4] not in ("nume", "inte")]
            cursor.execute("SELECT " + ", ".join(case[0] for case in cases))
            check(cursor.fetchall(), [tuple(case[2] for case in cases)])
            cursor.execute("SELECT value FROM samples WHERE job = $1", ["web"])
            check(cursor.fetchall(), [(2.0,)])

        schema = connection.adbc_get_table_schema("samples")
        check(str(schema.field("time").type), "timestamp[us, tz=UTC]")
        objects = connection.adbc_get_objects(
            db_schema_filter="public", table_name_filter="samples"
        )
        [catalog] = objects.read_all().to_pylist()
        [table] = catalog["catalog_db_schemas"][0]["db_schema_tables"]
        columns = {column["column_name"] for column in table["table_columns"]}
        assert columns >= set(COLUMNS), columns
        check((catalog["catalog_name"], table["table_constraints"]), ("shop", []))


def check_odbc():
    connection = pyodbc.connect(
        f"Driver={{PostgreSQL Unicode}};Server=127.0.0.1;Port={PORT};Database=shop;Uid=ann;"
        "UseDeclareFetch=1;Fetch=10"
    )
    cursor = connection.cursor()
    assert "spans" in [row.table_name for row in cursor.tables()]
    columns = {row.column_name: row.type_name for row in cursor.columns("samples")}
    check((columns["time"], columns["value"]), ("timestamptz", "float8"))
    for describe in (cursor.primaryKeys, cursor.foreignKeys, cursor.statistics):
        check(describe("samples").fetchall(), [], describe.__name__)

    query = "SELECT value FROM shop.public.samples WHERE job = ?"
    check(cursor.execute(query, "web").fetchval(), 2)
    check([row.x for row in cursor.execute(NUMBERS)], list(range(1, 26)))
    connection.close()


check_sqlalchemy()
check_adbc()
check_odbc()
print("{}")
