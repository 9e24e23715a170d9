-- USING and NATURAL.
WITH a(k, x) AS (VALUES (1, 'a'), (2, 'b')), b(y, k) AS (VALUES ('c', 2), ('d', 3)), c(k, z) AS (VALUES (3, 'e'), (4, 'f')) SELECT * FROM a FULL JOIN b USING (k) FULL JOIN c USING (k) ORDER BY k
-- rows: [[1, "a", null, null], [2, "b", "c", null], [3, null, "d", "e"], [4, null, null, "f"]]
WITH a(k, x) AS (VALUES (1, 'a'), (2, 'b')), b(y, k) AS (VALUES ('c', 2), ('d', 3)) SELECT k, a.k, b.* FROM a NATURAL RIGHT JOIN b WHERE k > 1 ORDER BY b.k DESC
-- rows: [[3, null, "d", 3], [2, 2, "c", 2]]
SELECT n % 2, count(*) FROM generate_series(1, 3) a(n) FULL JOIN generate_series(3, 5) b(n) USING (n) GROUP BY n % 2 ORDER BY 1
-- rows: [[0, 2], [1, 3]]
SELECT * FROM (SELECT 1 AS a) x JOIN (SELECT 1 AS b) y USING (a)
-- tricord error: has no column
WITH t(k) AS (VALUES (1), (NULL)) SELECT count(*) FROM t a JOIN t b ON a.k = b.k JOIN t c ON c.k IS NOT DISTINCT FROM b.k
-- rows: [[1]]

-- The order of a subquery.
SELECT row_number() OVER (), lag(x) OVER (), x FROM (SELECT x FROM (VALUES ('a', 2), ('b', 3), ('c', 1)) v(x, n) ORDER BY n) t
-- rows: [[1, null, "c"], [2, "c", "a"], [3, "a", "b"]]
SELECT array_agg(x), string_agg(y, '') FROM (VALUES (3, 'c'), (1, 'z'), (2, 'b')) t(x, y)
-- rows: [[[3, 1, 2], "czb"]]
SELECT * FROM generate_series(10, 1, -1) LIMIT 2
-- rows: [[10], [9]]
WITH sample AS (SELECT n FROM generate_series(1, 500) n ORDER BY random() LIMIT 20), copy AS (SELECT * FROM sample) SELECT count(*) FROM copy a JOIN copy b USING (n)
-- rows: [[20]]

-- Names.
SELECT lower(x), count(*), count(*) FROM (VALUES ('a'), ('B'), ('b')) t(x) GROUP BY lower ORDER BY lower DESC
-- rows: [["b", 2, 2], ["a", 1, 1]]
SELECT count, count(*), max(t.max) FROM (SELECT x, count(*), max(x) FROM (VALUES (1), (1), (2), (3)) v(x) GROUP BY x) t GROUP BY count ORDER BY 1
-- rows: [[1, 2, 3], [2, 1, 1]]
SELECT x::text, x, *, max(x::text) OVER (), max(x) OVER () FROM (VALUES (9), (10)) t(x) GROUP BY 1, 2 ORDER BY 2
-- rows: [["9", 9, 9, "9", 10], ["10", 10, 10, "9", 10]]
SELECT x FROM (SELECT -x AS x FROM (VALUES (1), (2)) v(x) ORDER BY x + 0 LIMIT 1) t
-- rows: [[-1]]
WITH t(a) AS (SELECT 1, 2 AS b, 1) SELECT c, b FROM t u(c)
-- rows: [[1, 2]]

-- Lateral and correlated subqueries.
WITH t(k, x) AS (VALUES (1, 10), (1, 20), (1, 30), (2, 40)) SELECT k, x FROM generate_series(1, 3) g(k) LEFT JOIN LATERAL (SELECT x FROM t WHERE t.k = g.k ORDER BY x DESC LIMIT 1 OFFSET 1) l ON true ORDER BY k
-- rows: [[1, 20], [2, null], [3, null]]
WITH t(x) AS (VALUES (1), (2), (NULL)) SELECT x, n, total FROM t, LATERAL (SELECT count(*) AS n, max(u.x) AS total FROM t u WHERE u.x < t.x OR t.x IS NULL) l ORDER BY x
-- rows: [[1, 0, null], [2, 1, 1], [null, 3, 2]]
SELECT v.* FROM (VALUES (1, 2)) t(a, b), LATERAL (SELECT a + b AS c) s, LATERAL (VALUES ('a', a), ('c', c)) v(name, value) ORDER BY name
-- rows: [["a", 1], ["c", 3]]
WITH t(id, parent) AS (VALUES (1, NULL), (2, 1), (3, 1)) SELECT id, (SELECT p.id FROM t p WHERE p.id = t.parent), id IN (SELECT parent FROM t c WHERE c.id > t.id ORDER BY id LIMIT 1) FROM t ORDER BY 1
-- rows: [[1, null, true], [2, 1, false], [3, 1, false]]
WITH t(id, parent) AS (VALUES (1, NULL), (2, 1), (3, 1)) SELECT (SELECT c.id FROM t c WHERE c.parent = t.id) FROM t
-- error: more than one row returned by a subquery
WITH t(x) AS (VALUES (1), (2), (3)) SELECT count(*) FILTER (WHERE EXISTS (SELECT 1 FROM t u WHERE u.x > t.x OFFSET 1)) FROM t
-- rows: [[1]]
WITH t(x) AS (VALUES (1), (2), (3)) SELECT a.x, b.x FROM t a LEFT JOIN t b ON b.x = (SELECT x FROM t WHERE x > a.x ORDER BY x LIMIT 1) ORDER BY (SELECT count(*) FROM t WHERE x > a.x)
-- rows: [[3, null], [2, 3], [1, 2]]
SELECT (SELECT string_agg(x, '') FROM unnest(ARRAY[b, a]) x) FROM (VALUES ('a', 'b')) t(a, b)
-- rows: [["ba"]]

-- Recursive queries.
WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM t) SELECT n FROM t LIMIT 3
-- rows: [[1], [2], [3]]
WITH RECURSIVE t(n) AS (SELECT 1 UNION SELECT (n + 1) % 3 FROM t) SELECT count(*) FROM t
-- rows: [[3]]
WITH RECURSIVE edges(a, b) AS (VALUES ('x', 'y'), ('y', 'z'), ('z', 'x')), walk AS (SELECT 'x' AS node, ARRAY['x'] AS path UNION ALL SELECT b, path || b FROM walk JOIN edges ON a = node WHERE b <> ALL (path)) SELECT path FROM walk ORDER BY node
-- rows: [[["x"]], [["x", "y"]], [["x", "y", "z"]]]
WITH RECURSIVE t AS (SELECT 1 AS x UNION SELECT 2 ORDER BY 1 DESC LIMIT 1) SELECT * FROM t
-- rows: [[2]]
WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM t WHERE n < 30000) SELECT max(n) FROM t
-- tricord error: more than 20000 iterations

-- Other clauses.
SELECT n FROM generate_series(1, 9) n ORDER BY n DESC OFFSET 1 ROW FETCH NEXT 2 ROWS ONLY
-- rows: [[8], [7]]
SELECT 1 ORDER BY 1 FETCH FIRST ROW WITH TIES
-- tricord error: is not supported
VALUES (1), (1), (1), (NULL), (NULL) EXCEPT ALL VALUES (1), (NULL) ORDER BY 1
-- rows: [[1], [1], [null]]
VALUES (1), (1), (1), (2) INTERSECT ALL VALUES (1), (1), (3)
-- rows: [[1], [1]]
SELECT x, count(*) FROM (VALUES (1), (2)) t(x) GROUP BY ROLLUP (1) ORDER BY 1
-- rows: [[1, 1], [2, 1], [null, 2]]
SELECT DISTINCT ON (1) x, y FROM (VALUES (1, 1), (1, 2), (2, 3)) t(x, y) ORDER BY 1, y DESC
-- rows: [[1, 2], [2, 3]]

-- LIMIT applies after window functions and expressions.
SELECT k, count(*) OVER () FROM generate_series(1, 9) t(k) GROUP BY k ORDER BY k DESC LIMIT 2
-- rows: [[9, 9], [8, 9]]
SELECT k, count(*) OVER () FROM (VALUES (3), (1), (2), (1)) t(k) GROUP BY k ORDER BY k LIMIT 1
-- rows: [[1, 3]]
SELECT -k AS k FROM (VALUES (3), (1), (2), (1)) t(k) GROUP BY t.k ORDER BY 1 LIMIT 1
-- rows: [[-3]]

-- A subquery sorts by its own result, even if the outer query has a column of that name.
WITH t(a) AS (VALUES (1), (3), (2)) SELECT (SELECT x.a FROM t x, t y ORDER BY a DESC LIMIT 1) FROM t
-- rows: [[3], [3], [3]]
WITH t(a) AS (VALUES (1), (3), (2)) SELECT (SELECT x.* FROM t x, t y ORDER BY a DESC LIMIT 1) FROM t
-- rows: [[3], [3], [3]]

-- A false condition without columns removes a total.
SELECT * FROM (SELECT 'total' k, count(*) FROM (VALUES (1)) t(a) UNION ALL SELECT 'other', 5) u WHERE k = 'other'
-- rows: [["other", 5]]
SELECT a, count(*) FROM (VALUES (1)) t(a) GROUP BY ROLLUP (a) HAVING (SELECT max(b) FROM (VALUES (2)) u(b)) = 0
-- rows: []

-- Expressions that differ only in parentheses.
SELECT sum((a + b) * c), sum(a + b * c), max(a - (b - c)) x, max(a - b - c) y FROM (VALUES (1, 2, 3)) t(a, b, c)
-- rows: [[9, 7, 2, -4]]
SELECT (a + b) * c, a + b * c FROM (VALUES (1, 2, 3)) t(a, b, c) GROUP BY (a + b) * c, (a + b * c)
-- rows: [[9, 7]]
SELECT sum((a + b) * c) OVER (), sum(a + b * c) OVER () FROM (VALUES (1, 2, 3)) t(a, b, c)
-- rows: [[9, 7]]

-- Forms that PostgreSQL rejects.
SELECT k, sum(x) AS x, repeat('#', sum(x) / 2) FROM (VALUES (1, 3::bigint), (2, 5)) v(k, x) GROUP BY k ORDER BY -x
-- tricord rows: [[2, 5, "##"], [1, 3, "#"]]
SELECT generate_series(1), extract(hour FROM t), t::date::text, to_char(date_trunc('day', t), '%F %R') FROM (SELECT from_unixtime(72000, 'Asia/Tokyo') AS t) v
-- tricord rows: [[[0, 1], 5, "1970-01-02", "1970-01-02 00:00"]]
SELECT x FROM (VALUES (1), (2), (3)) t(x) GROUP BY x HAVING avg(x) >= ALL (SELECT avg(x) FROM (VALUES (1), (3)) t(x) GROUP BY x)
-- rows: [[3]]
SELECT x, avg(x) IN (SELECT avg(x) FROM (VALUES (1), (3)) t(x)) FROM (VALUES (1), (2)) t(x) GROUP BY x ORDER BY x
-- rows: [[1, false], [2, true]]
SELECT string_agg(s, ',' ORDER BY n), string_agg(s, ',' ORDER BY s), string_agg(DISTINCT s, ',' ORDER BY s DESC) FROM (VALUES (1, 'b'), (2, 'a'), (3, 'c')) t(n, s)
-- rows: [["b,a,c", "a,b,c", "c,b,a"]]
SELECT s LIKE repeat('_', 20) || '.\%(', s NOT ILIKE 'A%' || repeat('_', 20), s LIKE p FROM (VALUES (1, repeat('a', 20) || '.%(', repeat('_', 23)), (2, repeat('b', 21) || '%(', 'a%'), (3, 'c', NULL)) t(n, s, p) ORDER BY n
-- rows: [[true, false, true], [false, true, false], [false, true, null]]
