-- Numbers, casts and aggregates.

SELECT 9223372036854775807 + 1
-- error: bigint out of range
SELECT x * x FROM (VALUES (1::bigint), (4000000000)) t(x)
-- error: bigint out of range
SELECT 3000::int * 1000000::int
-- error: 3000000000
SELECT 1 / x FROM (VALUES (1::float8), (0)) t(x)
-- error: division by zero
SELECT 1e308::float8 * 10
-- error: overflow
SELECT ln(0)
-- error: logarithm of zero
SELECT acos(2)
-- error: out of range
SELECT 1e10::int
-- error: out of range
SELECT '1.5'::int
-- error: 1.5
SELECT 1000::numeric(5, 2)
-- error: does not fit
SELECT 1 << 31
-- tricord rows: [[2147483648]]
SELECT -2 ^ 2, 2 ^ -1 ^ 2, |/ 16, @ -5, ~ 5, 5 # 3, mod(7, 3), mod(7.5, 2), div(7.5, 2), sign(-2.5), ceiling(1.2), log(1000), log(2, 8), power(1.1, 2)
-- rows: [[4, 0.25, 4, 5, -6, 6, 1, 1.5, 3, -1, 2, 3, 3, 1.21]]
SELECT -x > 0, (x / 0)::text, x + 1 = x FROM (VALUES ('NaN'::float8)) t(x)
-- rows: [[true, "NaN", true]]
SELECT width_bucket(0.29, 0, 1, 100), width_bucket(0.29::float8, 0, 1, 100), width_bucket(5, 10, 0, 4), width_bucket(11, 0, 10, 4), num_nulls(1, NULL, 'a')
-- rows: [[30, 29, 3, 5, 1]]
SELECT x, CASE WHEN x <> 0 AND 1.0 / x > 0.4 THEN 1 END FROM (VALUES (-1), (0), (2), (3)) t(x) WHERE x = 0 OR (x > 0 AND ln(x) > 0) ORDER BY x
-- rows: [[0, null], [2, 1], [3, null]]

-- Decimal literals are numeric.
SELECT 0.1 + 0.2 = 0.3, 0.1::float + 0.2 = 0.3, 1.1 - 1, 0.3 / 0.1, 1700000000123456789 % 1e9, 9007199254740993 = 9007199254740992.0
-- rows: [[true, false, 0.1, 3, 123456789, false]]
SELECT 2.5::int, (-2.5)::int, 2.5::float8::int, 3.5::real::int, 2.5::numeric::int, round(2.5), round(2.5::float8), round(2.675, 2), trunc(1.15, 2), round(1250.5, -2)
-- rows: [[3, -3, 2, 4, 3, 3, 2, 2.68, 1.15, 1300]]
SELECT x::int AS a, x::text AS b, y::int FROM (VALUES (1, 1::float8), (2.5, 2.5)) t(x, y) ORDER BY t.x
-- rows: [[1, "1", 1], [3, "2.5", 2]]
SELECT 1.50::text, 1.5::numeric::text, 1e6::text, round(2.5, 2) || '%', 1::float8::text, 1e20::float8::text, 0.1::real::text, 0.1::real = 0.1, ' 12 '::int, 'yes'::boolean
-- rows: [["1.50", "1.5", "1000000", "2.50%", "1", "1e+20", "0.1", false, 12, true]]
SELECT x::float8::int AS n, count(*) FROM (VALUES (1.5), (2.5)) t(x) GROUP BY ROLLUP (x::float8::int) ORDER BY 1
-- rows: [[2, 2], [null, 2]]

-- Explicit decimals.
SELECT round(2::numeric / 3, 20)::text, (1700000000123456789::numeric * 1700000000123456789)::text, (12345678901234567890123 + 1)::text
-- rows: [["0.66666666666666666667", "2890000000419753082615241578750190521", "12345678901234567890124"]]
SELECT 1.005::float8::numeric(5, 2), round(2.675::float8::numeric, 2), 1.1::numeric = 1.1, 3::numeric > '2.5', 3::numeric = ANY('{2.5}'), 0.1::float8::numeric::text, 1.1::numeric::float8
-- rows: [[1.01, 2.68, true, true, false, "0.1", 1.1]]
SELECT x::text FROM (VALUES (1.5::numeric), (2.25), (3)) t(x) ORDER BY t.x
-- rows: [["1.5"], ["2.25"], ["3"]]

-- The sum of bigints is numeric, and the sum of integers is a bigint.
SELECT sum(x) / count(*), sum(y) / count(*), round(avg(x), 2)::text, sum(z) = 0.3 FROM (VALUES (1, 1::bigint, 0.1), (2, 2, 0.2)) t(x, y, z)
-- rows: [[1, 1.5, "1.50", true]]
SELECT x / sum(x) OVER (), row_number() OVER (ORDER BY x) / 2 FROM (VALUES (1::bigint), (3)) t(x) ORDER BY x
-- rows: [[0.25, 0], [0.75, 1]]
WITH a AS MATERIALIZED (SELECT sum(x) AS s FROM (VALUES (1::bigint), (2)) t(x)) SELECT s / 2, (SELECT s FROM a) / 2 FROM a UNION ALL SELECT 1, 1 ORDER BY 1
-- rows: [[1, 1], [1.5, 1.5]]
SELECT sum(x) / count(*) FROM generate_series(1, 9.5::int) t(x)
-- rows: [[5]]

SELECT to_char(1234.5, 'FM999,990.00'), to_char(-0.5, '9.99'), to_char(5, 'S0999'), to_char(-12.345, '999D99MI'), to_char(1234, '999'), to_char(0, 'FM9.99'), to_char(2.5::float8, '990%')
-- rows: [["1,234.50", " -.50", "+0005", " 12.35-", " ###", "0.", "   2%"]]
SELECT to_char(5, 'RN')
-- tricord error: does not support

SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY x), percentile_disc(0.5) WITHIN GROUP (ORDER BY x DESC), mode() WITHIN GROUP (ORDER BY s), percentile_cont(ARRAY[0.25, 0.5]) WITHIN GROUP (ORDER BY x), every(x > 0) FROM (VALUES (1, 'b'), (2, 'a'), (3, 'b'), (10, NULL)) t(x, s)
-- rows: [[2, 3, "b", [1.75, 2.5], true]]
SELECT corr(y, x), covar_pop(y, x), covar_samp(y, x), regr_slope(y, x), regr_intercept(y, x), regr_r2(y, x), regr_count(y, x), regr_sxx(y, x) FROM (VALUES (1, 5), (3, 1), (4, NULL)) t(x, y)
-- rows: [[-1, -2, -4, -2, 7, 1, 2, 2]]
SELECT corr(y, x), covar_pop(y, x), covar_samp(y, x), regr_count(y, x) FILTER (WHERE x > 1), mode() WITHIN GROUP (ORDER BY x) FILTER (WHERE x > 1) FROM (VALUES (1, 2)) t(x, y)
-- rows: [[null, 0, null, 0, null]]
SELECT lag(x, 1, 0.5) OVER (ORDER BY x) FROM (VALUES (1), (2)) t(x) ORDER BY x
-- rows: [[0.5], [1]]
SELECT @ 1 - 3, 2 * ~ 1 + 1, |/ 16 + 9, (@ 1) - 3, 1 ISNULL, to_char(1e13::float8, '99999999999999.000')
-- rows: [[2, -6, 5, -2, false, " 10000000000000.0"]]
SELECT nullif(19.99::numeric(30, 20), 19.99), greatest(1::numeric / 3, 19.99)::text
-- rows: [[null, "19.99"]]
SELECT nullif(round(x), 0), count(*) OVER (PARTITION BY round(x)), rank() OVER (ORDER BY round(x)) FROM (VALUES (0.2::float8), (-0.2)) t(x)
-- rows: [[null, 2, 1], [null, 2, 1]]
SELECT 1 + '2', left('abc', '2'), (1 < 2) = 'yes', count(*) FROM (VALUES ('1'), ('x'), ('7')) t(s) WHERE s ~ '^\d$' AND (s::int < 0 OR s::int > 5) LIMIT '1'
-- rows: [[3, "ab", true, 1]]
