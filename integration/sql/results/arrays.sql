-- ANY and ALL.
SELECT x = ANY('{a,"b c"}'), x = ANY('{}'), x = ANY('{a,NULL}'), x <> ALL('{a,NULL}'), x <> ALL('{}'), x = ANY(NULL::text[]) FROM (VALUES ('a'), ('b c'), (NULL)) t(x) ORDER BY x
-- rows: [[true, false, true, false, true, null], [true, false, null, null, true, null], [null, false, null, null, true, null]]
SELECT x = ANY(l), x > ANY(l), x >= ALL(l), x = ALL(l), x < ANY('{2}') FROM (VALUES (1, 2, ARRAY[1, 2]), (2, 2, ARRAY[3, NULL]), (3, NULL, '{}'::int[]), (4, 1, NULL)) t(i, x, l) ORDER BY i
-- rows: [[true, true, true, false, false], [null, null, false, false, false], [false, false, true, true, null], [null, null, null, null, true]]
SELECT x ILIKE ANY(ARRAY['PA%', 'DE%']), x NOT LIKE ALL(ARRAY['p%', 'd%']), x ~ ANY('{^s,x}'), x !~* ALL(ARRAY['ID$']), x LIKE ANY(ARRAY[x]) FROM (VALUES ('paid'), ('sent')) t(x) ORDER BY x
-- rows: [[true, false, false, false, true], [false, true, true, true, true]]
SELECT date '2024-01-02' = ANY('{2024-01-02}'), 1.5::float8 = ANY('{1.5}'), 'b' = ANY(string_to_array('a,b', ','))
-- rows: [[true, true, true]]
SELECT 1 = ANY('{1')
-- error: malformed array literal

-- Casts, operators and functions.
SELECT '{ 1, NULL }'::int[], '{a,"b,\"c","NULL"}'::text[], ARRAY['a b', '', NULL, 'c\']::text, ARRAY[true]::text, ARRAY[1, 2] = '{1,2}'
-- rows: [[[1, null], ["a", "b,\"c", "NULL"], "{\"a b\",\"\",NULL,\"c\\\\\"}", "{t}", true]]
SELECT l && ARRAY[2, 9], l @> '{1}', l <@ ARRAY[1], l || 4, l || '{4}', array_cat(l, l), array_remove(l, 2), array_position(l, 3) FROM (VALUES (ARRAY[1, 2, 3])) t(l)
-- rows: [[true, true, false, [1, 2, 3, 4], [1, 2, 3, 4], [1, 2, 3, 1, 2, 3], [1, 3], 3]]
SELECT array_remove(l, 1), array_remove(l, NULL), array_replace(l, 1, 2), l @> l, l[cardinality(l) - 1], ARRAY[0.5]::int[], ARRAY[l[1] * 1.0::float8]::text[] FROM (VALUES (ARRAY[1, 1, NULL])) t(l)
-- rows: [[[null], [1, 1], [2, 2, null], false, 1, [1], ["1"]]]
SELECT l[0], l[-1], l[1], l[4], l[-1:2], l[2:], l[:1], l[2:-1], l[3:9], l[4:5] FROM (VALUES (ARRAY[1, 2, 3])) t(l)
-- rows: [[null, null, 1, null, [1, 2], [2, 3], [1], [], [3], []]]
SELECT array_length(l, 1), array_length(l, 2), array_lower(l, 1), array_upper(l, 1), cardinality(l) FROM (VALUES (1, ARRAY[5, 6]), (2, '{}'::int[])) t(i, l) ORDER BY i
-- rows: [[2, null, 1, 2, 2], [null, null, null, null, 0]]
SELECT array_to_string(ARRAY[1, NULL, 2], ','), array_to_string(ARRAY[true, NULL], ',', '*'), string_to_array('', ','), string_to_array('ab', NULL), string_to_array('a,b', ',', 'b')
-- rows: [["1,2", "t,*", [], ["a", "b"], ["a", null]]]
SELECT ARRAY(SELECT x FROM (VALUES (1, 'a'), (2, 'b')) t(i, x) ORDER BY i DESC), ARRAY(SELECT 1 WHERE false), 1 = ANY(ARRAY(SELECT 1))
-- rows: [[["b", "a"], [], true]]

-- Rows.
SELECT (a, b) > (1, 2), (a, b) <= (1, 3), (a, b) = (1, 3), (a, b) <> (2, 3), (a + 0, b) IN ((1, 3), (2, 2)), ROW(a, b) IS NOT NULL FROM (VALUES (1, 3), (1, NULL), (2, NULL)) t(a, b) ORDER BY a, b
-- rows: [[true, true, true, true, true, true], [null, null, null, true, null, false], [true, false, false, null, null, false]]

-- Functions that return rows.
SELECT generate_series(1, 2) * 2 AS n ORDER BY 1
-- rows: [[2], [4]]
SELECT g FROM generate_series(1, 3) g WHERE g > 1 ORDER BY g
-- rows: [[2], [3]]
SELECT value AS g FROM generate_series(1, 2) g ORDER BY g
-- tricord rows: [[1], [2]]
SELECT n, g FROM (VALUES (0), (2)) t(n), generate_series(1, t.n) g ORDER BY 1, 2
-- rows: [[2, 1], [2, 2]]
SELECT * FROM unnest(ARRAY['a', 'b'], ARRAY[1]) WITH ORDINALITY t(x, y, n) ORDER BY n
-- rows: [["a", 1, 1], ["b", null, 2]]
SELECT x, s, u.name FROM (VALUES (ARRAY[5, 6])) t(l), (VALUES (1)) one(one), unnest(t.l) x JOIN (VALUES (6, 'six')) u(id, name) ON id = x, generate_subscripts(l, 1) s ORDER BY s
-- rows: [[6, 1, "six"], [6, 2, "six"]]
SELECT i, ARRAY(SELECT -x FROM unnest(l) x) FROM (VALUES (1, ARRAY[1, 2]), (2, ARRAY[3])) t(i, l) WHERE EXISTS (SELECT FROM unnest(l) x WHERE x = 2)
-- rows: [[1, [-1, -2]]]
SELECT i, w FROM (VALUES (1, 'a b'), (2, 'c')) t(i, line) JOIN regexp_split_to_table(line, '\s+') w ON w <> 'a' ORDER BY i
-- rows: [[1, "b"], [2, "c"]]
SELECT array_ndims('{}'::int[]), array_ndims(ARRAY[[1]]), NULL::int[] && '{}', array_agg(x ORDER BY 1, x DESC) FROM (VALUES (1), (2)) t(x)
-- rows: [[null, 2, null, [2, 1]]]
SELECT ARRAY[s] FROM (SELECT generate_series(1, 3) s) t ORDER BY s
-- rows: [[[1]], [[2]], [[3]]]
SELECT array_agg(s ORDER BY s) FROM (SELECT generate_series(1, 3) s) t
-- rows: [[[1, 2, 3]]]
SELECT generate_series(1, cardinality(s)) s FROM (SELECT ARRAY[7, 8] s) t ORDER BY 1
-- rows: [[1], [2]]
SELECT array_prepend(s, ARRAY[0]) FROM (SELECT generate_series(1, 2) s) t ORDER BY s
-- rows: [[[1, 0]], [[2, 0]]]
SELECT n, s FROM (SELECT cardinality(s) n FROM (SELECT ARRAY[7, 8] s) a) b, (SELECT generate_series(1, 2) s) t ORDER BY s
-- rows: [[2, 1], [2, 2]]
