-- Members and paths.
SELECT j->>'k', (j->'k')::text, j->>'n', j->>'z', (j->'z')::text, j->'a'->'b'->>1, j->'a'->'b'->>(-1), j->'a'->'b'->>3, j->>0 FROM (VALUES (' {"k": "x\n", "n": 1.50, "z": null, "\u0061": {"b": [1, "y", {}]}} '::json)) t(j)
-- rows: [["x\n", "\"x\\n\"", "1.50", null, "null", "y", "{}", null, null]]
SELECT j #>> '{a,b,1}', j #>> '{k}', (j #> ARRAY['a', 'b'])::text, j #>> '{a,x}', jsonb_extract_path_text(j, 'a', 'b', '-1'), j['a']['b'][0]::int FROM (VALUES ('{"k": "x", "a": {"b": [1,"y"]}}'::jsonb)) t(j)
-- rows: [["y", "x", "[1, \"y\"]", null, "y", 1]]
SELECT j->>'k' = 'x', j->>'k' LIKE 'x%', j->>'k' || 'y', (j->'n')::int + 1, jsonb_typeof(j->'n'), jsonb_typeof(j), jsonb_array_length(j->'l') FROM (VALUES ('{"k": "x", "n": 5, "l": []}'::jsonb)) t(j)
-- rows: [[true, true, "xy", 6, "number", "object", 0]]
SELECT j->>'k', j ? 'k', j @> '{}', json_typeof(j), j::json->>'k' FROM (VALUES (''), ('{"k":1'), ('{"k":1,}'), ('{"k":1} x'), ('{"k":1,"l":tru}'), ('{"k":1,2:3}')) t(j) GROUP BY 1, 2, 3, 4, 5
-- tricord rows: [[null, null, null, null, null]]
SELECT '{"k": 1, "k": 2}'->>'k', json_keys('{"k": 1, "k": 2}'), cardinality(json_array_elements('[1]'))
-- tricord rows: [["1", ["k", "k"], 1]]
SELECT e::text FROM (SELECT json_array_elements('[1, 2]') e) t ORDER BY 1
-- rows: [["1"], ["2"]]
SELECT unnest(json_array_elements('[1, "y"]'::json)) ORDER BY 1
-- tricord rows: [["\"y\""], ["1"]]

-- jsonb.
SELECT '{"bb":1e2,"c":[1.50,-1.5e-2,"\u00e9"],"c":{"a":null},"a":[1.50,-1.5e-2,"\u00e9"]}'::jsonb::text, jsonb_pretty('{"a":[1]}')
-- rows: [["{\"a\": [1.50, -0.015, \"é\"], \"c\": {\"a\": null}, \"bb\": 100}", "{\n    \"a\": [\n        1\n    ]\n}"]]
SELECT '{"a":'::jsonb
-- error: invalid input syntax for type json
SELECT j ? 'a', j ?| '{x,b}', j ?& ARRAY['a', 'x'], j @> '{"b": [2.0]}', j @> '"a"', '{}' <@ j FROM (VALUES (1, '{"a": null, "b": [1, 2]}'::jsonb), (2, '["a"]'::jsonb)) t(i, j) ORDER BY i
-- rows: [[true, true, false, true, false, true], [true, false, false, false, true, false]]
SELECT (j || '{"a": 3}')::text, (j - 'a')::text, (j - ARRAY['a', 'b'])::text, ((j->'b') - 0)::text, (j->'b' || j)::text, j::text || '1' FROM (VALUES ('{"a": 1, "b": [1, 2]}'::jsonb)) t(j)
-- rows: [["{\"a\": 3, \"b\": [1, 2]}", "{\"b\": [1, 2]}", "{}", "[2]", "[1, 2, {\"a\": 1, \"b\": [1, 2]}]", "{\"a\": 1, \"b\": [1, 2]}1"]]
SELECT j = '{"b":10,"a":1.0}', j->'b' > '9', j->'a' = '1', j <> j FROM (VALUES ('{"a": 1, "b": 10}'::jsonb)) t(j)
-- rows: [[true, true, true, false]]
SELECT j::text FROM (VALUES ('10'::jsonb), ('9'::jsonb), ('"a"'::jsonb), ('-1'::jsonb), ('true'::jsonb)) t(j) ORDER BY t.j
-- rows: [["\"a\""], ["-1"], ["9"], ["10"], ["true"]]
SELECT x - 1 FROM (VALUES ('1'::text)) t(x)
-- error: does not exist

-- Constructors.
SELECT json_build_object('a', 1, 'b', NULL, 'c', ARRAY['x'], 'd', json_build_array(true, 1.5))::text, jsonb_build_object('bb', '[1]'::jsonb, 'c', '[1]')::text, json_build_array()::text
-- rows: [["{\"a\" : 1, \"b\" : null, \"c\" : [\"x\"], \"d\" : [true, 1.5]}", "{\"c\": \"[1]\", \"bb\": [1]}", "[]"]]
SELECT to_json('a"'::text)::text, to_jsonb(ARRAY[1, NULL])::text, to_json('NaN'::float8)::text, to_json(timestamptz '2024-01-02 03:04:05Z')::text, to_json(NULL::int)
-- rows: [["\"a\\\"\"", "[1, null]", "\"NaN\"", "\"2024-01-02T03:04:05+00:00\"", null]]
SELECT json_agg(v ORDER BY k DESC)::text, jsonb_agg(DISTINCT k ORDER BY k)::text, json_object_agg(k, v ORDER BY k)::text, jsonb_agg(o ORDER BY k)::text, jsonb_agg(v) FILTER (WHERE false) FROM (SELECT k, v, jsonb_build_object(k, v) AS o FROM (VALUES ('a', 1), ('b', NULL)) t(k, v)) s
-- rows: [["[null, 1]", "[\"a\", \"b\"]", "{ \"a\" : 1, \"b\" : null }", "[{\"a\": 1}, {\"b\": null}]", null]]

-- Functions that return rows.
SELECT jsonb_array_elements('[{"a": 1}, {"a": 2}]')->>'a' AS a ORDER BY 1
-- rows: [["1"], ["2"]]
SELECT i, jsonb_object_keys(j) FROM (VALUES (1, '{"a": 1, "b": 2}'::jsonb), (2, '{}'::jsonb)) t(i, j) ORDER BY 1, 2
-- rows: [[1, "a"], [1, "b"]]
SELECT i, key, value FROM (VALUES (1, '{"a": "x", "b": null}'::jsonb), (2, NULL)) t(i, j), jsonb_each_text(j) ORDER BY 1, 2
-- rows: [[1, "a", "x"], [1, "b", null]]
SELECT e->>'n', e.value->>'n', a.k, a.v::text FROM (VALUES ('[{"n": "x"}]'::jsonb)) t(j), jsonb_array_elements(t.j) e CROSS JOIN LATERAL jsonb_each(e) a(k, v)
-- rows: [["x", "x", "n", "\"x\""]]
SELECT i, e.* FROM (VALUES (1, '["a", "b"]'::jsonb), (2, '[]'::jsonb)) t(i, j) LEFT JOIN LATERAL jsonb_array_elements_text(j) WITH ORDINALITY e ON true ORDER BY 1, 2
-- rows: [[1, "a", 1], [1, "b", 2], [2, null, null]]

-- Changes, whole rows, and JSON from other query levels.
SELECT jsonb_set(j, '{a,-1}', '5')::text, jsonb_set(j, '{a,9}', '5')::text, jsonb_set(j, '{c}', '5', false)::text, jsonb_strip_nulls(j)::text, j->'a'->>-1 FROM (VALUES ('{"a": [1], "b": null}'::jsonb)) t(j)
-- rows: [["{\"a\": [5], \"b\": null}", "{\"a\": [1, 5], \"b\": null}", "{\"a\": [1], \"b\": null}", "{\"a\": [1]}", "1"]]
SELECT count(r.*), max(row_to_json(r)::text), jsonb_agg(r ORDER BY l.i)::text FROM (VALUES (1), (2)) l(i) LEFT JOIN (VALUES (1, 'x')) r(i, s) ON l.i = r.i
-- rows: [[1, "{\"i\":1,\"s\":\"x\"}", "[{\"i\": 1, \"s\": \"x\"}, null]"]]
WITH RECURSIVE r(n, j) AS (SELECT 1, '[1]'::jsonb UNION ALL SELECT n + 1, j || j FROM r WHERE n < 2), m AS MATERIALIZED (SELECT * FROM r) SELECT j->>1, (m.j || j)::text, x.y::text FROM m, LATERAL (SELECT m.j || '2' AS y) x WHERE n = 2
-- rows: [["1", "[1, 1, 1, 1]", "[1, 1, 2]"]]
