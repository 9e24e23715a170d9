-- Dates, times, intervals and time zones.

SELECT '600'::interval::text, '1:30'::interval::text, interval '1.5 days'::text, interval '2 days ago'::text, '5m'::interval::text, '1h 30min'::interval::text
-- rows: [["00:10:00", "01:30:00", "1 day 12:00:00", "-2 days", "00:05:00", "01:30:00"]]
SELECT 'P1DT2H'::interval::text, (interval '5' minute)::text, (interval '1.5' hour)::text, interval '1 year 2 mons'::text, interval '-1-2 3 -4:05:06.5'::text, interval '1.55 mons'::text
-- rows: [["1 day 02:00:00", "00:05:00", "01:00:00", "1 year 2 mons", "-1 years -2 mons +3 days -04:05:06.5", "1 mon 16 days 12:00:00"]]
SELECT (-interval '1 day 2 hours')::text, (interval '1 month' / 7)::text, (2.5 * interval '1 day 1 hour')::text, (interval '1 second' / 3)::text, (3 * interval '1 week')::text
-- rows: [["-1 days -02:00:00", "4 days 06:51:25.6896", "2 days 14:30:00", "00:00:00.333333", "21 days"]]
SELECT interval '48 hours' = interval '2 days', interval '1 month' < '31 days', interval '25 hours' BETWEEN interval '1 day' AND interval '2 days', interval '1 day' IN (interval '24 hours', interval '1 hour')
-- rows: [[true, true, true, true]]
SELECT greatest(interval '1 day', interval '30 hours', NULL)::text, least(interval '1 month', interval '29 days')::text, nullif(interval '1 day', interval '24 hours'), interval '1 day' IN (SELECT interval '24 hours')
-- rows: [["30:00:00", "29 days", null, true]]
SELECT x::text AS t FROM (VALUES (interval '1 day'), (interval '30 hours'), (interval '-1 month'), (interval '1 hour')) v(x) ORDER BY x
-- rows: [["-1 mons"], ["01:00:00"], ["1 day"], ["30:00:00"]]
SELECT min(x)::text, max(x)::text, sum(x)::text, avg(x)::text, count(DISTINCT x) FROM (VALUES (interval '1 day'), (interval '24 hours'), (interval '1 month'), (interval '800 hours'), (interval '1 hour'), (NULL)) v(x)
-- rows: [["01:00:00", "800:00:00", "1 mon 1 day 825:00:00", "6 days 169:48:00", 4]]
SELECT extract(epoch FROM x)::int, count(*) FROM (VALUES (interval '1 day'), (interval '24 hours'), (interval '36 hours')) v(x) GROUP BY x ORDER BY x
-- rows: [[86400, 2], [129600, 1]]
SELECT count(*) FROM (SELECT interval '1 day' AS x UNION SELECT interval '24 hours') a JOIN (SELECT interval '1440 min' AS x) b USING (x)
-- rows: [[1]]
SELECT d::text, extract(hour FROM d)::int, d > interval '1 day', (d * 2)::text, 'took ' || d FROM (SELECT timestamp '2025-03-04 17:05' - timestamp '2025-03-03 11:00' AS d) t
-- rows: [["1 day 06:05:00", 6, true, "2 days 12:10:00", "took 1 day 06:05:00"]]
SELECT (date '2025-03-04' + 30)::text, date '2025-03-04' - date '2024-03-04', (date '2025-03-04' + time '17:05')::text, (date '2025-03-04' - interval '1 hour')::text
-- rows: [["2025-04-03", 365, "2025-03-04 17:05:00", "2025-03-03 23:00:00"]]
SELECT (timestamp '2024-01-31' + interval '1 month')::text, (timestamp '2024-01-31' + '1 day')::text, (time '23:00' + interval '2 hours')::text, (time '10:00' - time '11:30')::text
-- rows: [["2024-02-29 00:00:00", "2024-02-01 00:00:00", "01:00:00", "-01:30:00"]]
SELECT 'March 4, 2025'::date::text, '20250304'::date::text, '3/4/25'::date::text, 'epoch'::timestamp::text, '5:05 PM'::time::text, '2025-03-04 17:05+09'::timestamp::text
-- rows: [["2025-03-04", "2025-03-04", "2025-03-04", "1970-01-01 00:00:00", "17:05:00", "2025-03-04 17:05:00"]]
SELECT '2025-03-04T17:05:06.5Z'::timestamptz::text, '2025-03-04 17:05 -0330'::timestamptz::text, '2025-03-04 17:05 asia/tokyo'::timestamptz::text, 'Tue, 04 Mar 2025 17:05:06 PST'::timestamptz::text
-- rows: [["2025-03-04 17:05:06.5+00", "2025-03-04 20:35:00+00", "2025-03-04 08:05:00+00", "2025-03-05 01:05:06+00"]]
SELECT 'today'::date = current_date, 'tomorrow'::timestamptz > now(), localtimestamp::date = date(now()), age(current_date)::text, now() - statement_timestamp() < '1 minute'
-- rows: [[true, true, true, "00:00:00", true]]
SELECT '2025-03-04 17:05:06.56'::timestamp(0)::text, '2025-03-04 17:05:06.56'::timestamp(1)::text, '17:05:06.5'::time(0)::text
-- rows: [["2025-03-04 17:05:07", "2025-03-04 17:05:06.6", "17:05:07"]]
SELECT extract(second FROM t)::float8, (extract(minute FROM t) / 2)::float8, extract(epoch FROM t)::float8, date_part('isodow', t), date_part('week', t), date_part('isoyear', t), date_part('century', t) FROM (SELECT timestamp '2024-12-30 17:05:06.5' AS t) v
-- rows: [[6.5, 2.5, 1735578306.5, 1.0, 1.0, 2025.0, 21.0]]
SELECT date_part('epoch', interval '1 year 1 month 1 day'), date_part('month', interval '14 months'), date_part('hour', interval '30 hours'), date_part('milliseconds', time '00:00:01.5')
-- rows: [[34236000.0, 2.0, 30.0, 1500.0]]
SELECT make_date(extract(year FROM d), 1, 1)::text, (d + date_part('day', d))::text FROM (SELECT date '2025-03-04' AS d) v
-- tricord rows: [["2025-01-01", "2025-03-08"]]
SELECT date_trunc('week', t)::text, date_trunc('quarter', t)::text, date_trunc('century', t)::text, date_trunc('day', t, 'Asia/Tokyo')::text, date_bin('15 min', t, '2001-01-01 00:01')::text FROM (VALUES (timestamptz '2025-03-04 17:05Z')) v(t)
-- rows: [["2025-03-03 00:00:00+00", "2025-01-01 00:00:00+00", "2001-01-01 00:00:00+00", "2025-03-04 15:00:00+00", "2025-03-04 17:01:00+00"]]
SELECT date_trunc('month', date '2025-03-04')::text, date_trunc('hour', interval '1 day 02:30')::text, age(timestamp '2025-03-01', timestamp '2024-01-31 12:00')::text, justify_interval(interval '1 month -1 hour')::text
-- rows: [["2025-03-01 00:00:00+00", "1 day 02:00:00", "1 year 1 mon 12:00:00", "29 days 23:00:00"]]
SELECT (t AT TIME ZONE 'utc')::text, (t AT TIME ZONE '+02')::text, (t AT TIME ZONE 'UTC+2')::text, (t AT TIME ZONE 'CET')::text, timezone(interval '2 hours', t)::text FROM (VALUES (timestamptz '2025-07-04 12:00Z')) v(t)
-- rows: [["2025-07-04 12:00:00", "2025-07-04 10:00:00", "2025-07-04 10:00:00", "2025-07-04 13:00:00", "2025-07-04 14:00:00"]]
SELECT (timestamp '2024-03-10 02:30' AT TIME ZONE 'America/New_York')::text, (timestamp '2024-11-03 01:30' AT TIME ZONE 'America/New_York')::text
-- rows: [["2024-03-10 07:30:00+00", "2024-11-03 06:30:00+00"]]
SELECT make_interval(days => 2, secs => 1.5)::text, make_interval(1, 2)::text, make_time(1, 2, 3.5)::text, make_timestamptz(2025, 3, 4, 17, 5, 0, '+02')::text, to_timestamp(1741107906.123)::text
-- rows: [["2 days 00:00:01.5", "1 year 2 mons", "01:02:03.5", "2025-03-04 15:05:00+00", "2025-03-04 17:05:06.123+00"]]
SELECT to_char(timestamptz '2025-03-04 17:05:06.789Z', 'FMDay, FMDDth Month YYYY HH12:MI:SS.MS am TZ OF "week" IYYY-IW Q DDD J'), to_char(interval '30:05:06', 'HH24:MI:SS')
-- rows: [["Tuesday, 4th March     2025 05:05:06.789 pm UTC +00 week 2025-10 1 063 2460739", "30:05:06"]]
SELECT to_timestamp('04 mar 2025 5:05:06.5 PM -03', 'DD Mon YYYY HH:MI:SS.MS AM TZH')::text, to_date('20250304', 'YYYYMMDD')::text, to_date('2025-10', 'IYYY-IW')::text
-- rows: [["2025-03-04 20:05:06.5+00", "2025-03-04", "2025-03-03"]]
SELECT t::text FROM generate_series(date '2024-01-31', '2024-03-31', '1 month') s(t) ORDER BY t
-- rows: [["2024-01-31 00:00:00+00"], ["2024-02-29 00:00:00+00"], ["2024-03-29 00:00:00+00"]]
SELECT date_trunc('day', t) >= timestamptz '2025-03-04 01:00Z', t::date = '2025-03-04', extract(year FROM t) = 2025 FROM (VALUES (timestamptz '2025-03-04 17:05Z'), (timestamptz '2025-03-05Z')) v(t) ORDER BY t
-- rows: [[false, true, true], [true, false, true]]
SELECT (-(t - u))::text, t - u BETWEEN '1 min' AND '2 days', (t - '600'::interval)::text, concat(interval '1 day'), greatest(t, date '2025-03-05')::text FROM (VALUES (timestamptz '2025-03-04 17:05Z', timestamptz '2025-03-03 11:00Z')) v(t, u)
-- rows: [["-1 days -06:05:00", true, "2025-03-04 16:55:00+00", "1 day", "2025-03-05 00:00:00+00"]]
SELECT '2025-02-29'::date
-- error: field value out of range
SELECT interval '1 fortnight'
-- error: invalid input syntax for type interval
SELECT now() AT TIME ZONE 'Mars/Olympus'
-- error: time zone "Mars/Olympus"

-- Timestamps have nanoseconds, and therefore a smaller range.
SELECT '2025-03-04 17:05:06.123456789'::timestamp::text, (interval '3 nanoseconds' * 2)::text
-- tricord rows: [["2025-03-04 17:05:06.123456789", "00:00:00.000000006"]]
SELECT '9999-12-31'::timestamp
-- tricord error: the years 1678 to 2261

-- The forms of DataFusion that PostgreSQL lacks.
SELECT to_char(timestamp '2025-03-04 17:05', '%Y-%m-%d %H'), to_timestamp('04.03.2025 17:05', '%d.%m.%Y %H:%M')::text, to_date('04.03.2025', '%d.%m.%Y')::text
-- tricord rows: [["2025-03-04 17", "2025-03-04 17:05:00+00", "2025-03-04"]]
SELECT date_bin('3 months', timestamp '2025-03-04')::text, (timestamp '2025-03-04' - '1 hour')::text
-- tricord rows: [["2025-01-01 00:00:00", "2025-03-03 23:00:00"]]
SELECT g::text FROM (VALUES (date '2025-03-04')) t(d), generate_series(d, d + 2, interval '36 hours') g ORDER BY 1
-- rows: [["2025-03-04 00:00:00+00"], ["2025-03-05 12:00:00+00"]]

-- Open time ranges.
SELECT t BETWEEN '0001-01-01' AND '9999-12-31', t < 'infinity', '-infinity' >= t, t > date '3000-01-01', t < timestamp '9999-12-31 23:59:59' FROM (VALUES (now())) v(t)
-- rows: [[true, true, false, false, true]]
SELECT count(*) FROM logs WHERE time > 'infinity' OR time <= '-infinity'
-- tricord rows: [[0]]
