-- Queries whose rows must be the same from a federation and from one server that stores the label, one per line.

SELECT count(*) FROM spans
SELECT * FROM spans ORDER BY time DESC LIMIT 5
SELECT resource->>'__cluster__', status, count(*), avg(duration_ns) FROM spans GROUP BY 1, 2 ORDER BY 1, 2
SELECT name || ' ' || status, max(duration_ns) FROM spans WHERE resource->>'__cluster__' <> 'eu' GROUP BY 1 ORDER BY 1
SELECT count(*) FROM spans WHERE resource->>'__cluster__' = 'eu' OR status = 'error'
SELECT count(*) FROM spans WHERE resource->>'__cluster__' IS NULL

-- One trace has a span in each cluster.
SELECT trace_id, count(*) FROM spans GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 1
SELECT span_id, resource FROM spans WHERE trace_id = '000000000000000000000000000000ff' ORDER BY 1
SELECT p.resource->>'__cluster__', c.resource->>'__cluster__', count(*) FROM spans p JOIN spans c ON c.trace_id = p.trace_id AND c.parent_span_id = p.span_id GROUP BY 1, 2 ORDER BY 1, 2
SELECT team, count(*) FROM spans JOIN (VALUES ('eu', 'a'), ('hq', 'b')) t(cluster, team) ON cluster = resource->>'__cluster__' GROUP BY 1 ORDER BY 1

-- Members reject a plan with an array constant.
SELECT array_position(ARRAY['query', 'request'], name), count(*) FROM spans GROUP BY 1 ORDER BY 1

SELECT * FROM logs WHERE line LIKE '%error%' ORDER BY time LIMIT 7
SELECT labels, count(*) FROM logs WHERE labels->>'__cluster__' IN ('hq', 'us') GROUP BY 1 ORDER BY 1
SELECT labels->>'__cluster__', sum(value), stddev(value) FROM samples WHERE name = 'load' GROUP BY 1 ORDER BY 1
SELECT count(DISTINCT labels) FROM samples WHERE name = 'load' AND labels->>'__cluster__' = 'hq'
SELECT * FROM series WHERE name = 'load' AND labels->>'__cluster__' = 'us' ORDER BY labels
SELECT service_name, signals FROM resources WHERE service_name = 'shop' ORDER BY 2
SELECT labels->>'__cluster__', sum(total) FROM profiles GROUP BY 1 ORDER BY 1
