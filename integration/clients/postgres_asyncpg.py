"""Tests asyncpg against the PostgreSQL port in the first argument."""

import asyncio
import sys

import asyncpg
from postgres_cases import LONG_QUERY, TYPES, check


async def check_connection(connection):
    for expression, type_name, value in TYPES:
        check(await connection.fetchval(f"SELECT {expression}"), value, expression)
        check(
            await connection.fetchval(f"SELECT $1::{type_name}", value),
            value,
            type_name,
        )

    statement = await connection.prepare(
        "SELECT value FROM samples WHERE job = $1 AND value < $2"
    )
    check(
        [parameter.name for parameter in statement.get_parameters()], ["text", "float8"]
    )
    check(await statement.fetchval("web", 10), 2.0)

    async with connection.transaction():
        query = "SELECT x FROM generate_series(1, 25) AS a(x) ORDER BY x"
        check(
            [row["x"] async for row in connection.cursor(query, prefetch=10)],
            list(range(1, 26)),
        )

    # On a timeout, asyncpg cancels the query. The next query waits until the cancellation has succeeded.
    try:
        await connection.fetchval(LONG_QUERY, timeout=0.5)
        raise AssertionError("the long query finished")
    except TimeoutError:
        check(await asyncio.wait_for(connection.fetchval("SELECT 1"), 20), 1)


async def main():
    url = f"postgresql://ann@127.0.0.1:{sys.argv[1]}/shop"
    async with asyncpg.create_pool(url, min_size=1, max_size=1) as pool:
        async with pool.acquire() as connection:
            await check_connection(connection)
            await connection.execute("SET tricord.partial_response = true")
            check(await connection.fetchval("SHOW tricord.partial_response"), "on")
        # The pool has reset the connection.
        check(await pool.fetchval("SHOW tricord.partial_response"), "off")


asyncio.run(main())
print("{}")
