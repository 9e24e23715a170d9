-- Regular expressions.
SELECT x ~ 'SHOP\\clerk', x ~ '^SHOP\\', x ~ '[\\]', x ~* 'shop\\[a-z]+', x !~ '\\' FROM (VALUES ('SHOP\clerk'), ('SHOPclerk')) t(x) ORDER BY x
-- rows: [[true, true, true, true, false], [false, false, false, false, true]]
SELECT x ~ 'a.b', x ~ '^b', x ~ '(?n)^b', x ~ '(?n)a[^x]b', regexp_like(x, 'a.b', 'n'), x ~ 'B|c', x ~* 'B|c' FROM (VALUES (E'a\nb')) t(x)
-- rows: [[true, false, true, false, false, false, true]]
SELECT 'an error' ~ '\yerror\M', 'terror' ~ '\merror', '<a>' ~ '\<a\>', 'a{' ~ 'a{', '&' ~ '[a&&b]', ']' ~ '[]a]', 'é' ~ '[[:alpha:]]', '٣' ~ '\d'
-- rows: [[true, false, true, true, true, true, true, false]]
SELECT substring('took 42 ms' FROM '[0-9]+'), substring('took 42 ms' FROM '\d+ (m|ms)'), substring('abc' FROM 'x'), substring('abc' FROM 1 + 1)
-- rows: [["42", "ms", null, "bc"]]
SELECT regexp_replace('abc', 'b*', '-', 'g'), regexp_replace('ab', '(a)(b)', '\2\1x\&\\$1'), regexp_replace('aA', 'a', '', 'gi'), regexp_replace('aa', 'a', 'b')
-- rows: [["-a--c-", "baxab\\$1", "", "ba"]]
SELECT regexp_match('b', '(a)|(b)'), regexp_match('abc', 'B', 'i'), regexp_match('a', 'x'), regexp_split_to_array('a, b,', ',\s*'), regexp_split_to_array('ab', '')
-- rows: [[[null, "b"], ["b"], null, ["a", "b", ""], ["a", "b"]]]
SELECT regexp_count('abab', 'a'), regexp_count('abab', 'A', 2, 'i'), regexp_substr('a1b22', '\d+', 1, 2), regexp_instr('éa1', '\d'), regexp_instr('a', 'x')
-- rows: [[2, 1, "22", 3, 0]]
SELECT m[1], m[2] FROM regexp_matches('a=1 b=2', '(\w)=(\d)', 'g') m ORDER BY 1
-- rows: [["a", "1"], ["b", "2"]]
SELECT x ~ p FROM (VALUES (1, 'a', '^a'), (2, 'b', '^a'), (3, 'b', 'b+'), (4, 'b', NULL)) t(i, x, p) ORDER BY i
-- rows: [[true], [false], [true], [null]]
SELECT 'a' ~ '(a+'
-- error: invalid regular expression
SELECT 'aa' ~ '(a)\1'
-- tricord error: backreferences are not supported
SELECT 'an error' ~ '\berror\b'
-- tricord rows: [[true]]
SELECT 'a' ~ '(((a{200}){200}){200})'
-- tricord error: compiles to more than

-- LIKE and SIMILAR TO.
SELECT '5%' LIKE '5#%' ESCAPE '#', 'a\b' LIKE 'a\b' ESCAPE '', 'abc' ~~ 'a%', 'abc' !~~* 'A%', 'abc' ^@ 'ab'
-- rows: [[true, true, true, false, true]]
SELECT 'abc' SIMILAR TO '%(b|d)_', 'abc' SIMILAR TO 'a.c', 'abc' SIMILAR TO 'b', '42' SIMILAR TO '[0-9]{2}', 'a%' NOT SIMILAR TO 'a#%' ESCAPE '#'
-- rows: [[true, false, false, true, false]]

-- Functions.
SELECT upper('straße'), lower('İΑΣ'), initcap('o''neil foo_bar 9x'), upper(x), lower(x) FROM (VALUES ('aB')) t(x)
-- rows: [["STRAßE", "iασ", "O'Neil Foo_Bar 9x", "AB", "ab"]]
SELECT left('héllo', -1), right('héllo', -1), substr('héllo', 0, 3), substr('héllo', -5), split_part('a,b', ',', -1), split_part('a,b', '', 1), lpad('héllo', 2), lpad('a', 3, '')
-- rows: [["héll", "éllo", "hé", "héllo", "b", "a,b", "hé", "a"]]
SELECT replace('abc', '', 'x'), translate('abc', 'aab', 'xy'), overlay('abc' PLACING 'é' FROM 2 FOR 0), position('' IN 'a'), trim(LEADING 'xy' FROM 'yxa'), trim(BOTH FROM ' a '), rpad(' ', -9, NULL::text)
-- rows: [["abc", "xc", "aébc", 1, "a", "a", null]]
SELECT concat(1, true, NULL, 1.5::float8), concat_ws('-', 'a', NULL, false), 'a' || true || 1, 'b'::text COLLATE "C" > 'B'
-- rows: [["1t1.5", "a-f", "atrue1", true]]
SELECT format('%s: %s%%', 'a', 1), format('%2$3s|%1$-3s|%s', 'a', true), format('%I = %L, %L', 'A', 'it''s', NULL), quote_ident('user'), quote_ident('a_1'), quote_literal('a\b'), quote_nullable(NULL)
-- rows: [["a: 1%", "  t|a  |t", "\"A\" = 'it''s', NULL", "\"user\"", "a_1", "E'a\\\\b'", "NULL"]]
SELECT format('%d', 1)
-- error: specifier
SELECT md5('é'), encode(sha256('abc'), 'hex'), encode('a\000', 'base64'), encode(decode('ff5c', 'hex'), 'escape'), convert_from(decode('w6k=', 'base64'), 'UTF8'), convert_to('é', 'UTF8')::text
-- rows: [["66ddcd97cfdeabb2f6fb8a999b4bc76f", "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad", "YQA=", "\\377\\\\", "é", "\\xc3a9"]]
SELECT 'héllo'::varchar(2), 12345::varchar(3), 'abc'::char(2), 'a'::char(3) = 'a', '{A0EEBC999C0B4EF8BB6D6BB9BD380A11}'::uuid::text
-- rows: [["hé", "123", "ab", true, "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"]]
SELECT 'x'::uuid
-- error: invalid input syntax for type uuid
SELECT string_to_table('a,,b', ',') AS part ORDER BY 1
-- rows: [[""], ["a"], ["b"]]
