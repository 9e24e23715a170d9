CREATE ROLE app LOGIN;
ALTER ROLE app SET statement_timeout = '3s';

CREATE TABLE docks (id int PRIMARY KEY, zone int, capacity int);
CREATE TABLE inventory (dock_id int PRIMARY KEY, bikes int);
CREATE TABLE journeys (rider_id int, cents int);
CREATE TABLE charges (rider_id int, cents int);
GRANT ALL ON ALL TABLES IN SCHEMA public TO app;

INSERT INTO docks SELECT n, n % 4, 20 FROM generate_series(1, 200) n;
INSERT INTO inventory SELECT n, n % 20 FROM generate_series(1, 200) n;
-- Large enough that a sequential scan takes about 100 ms.
INSERT INTO journeys SELECT n / 20, 250 FROM generate_series(1, 2000000) n;
CREATE INDEX journeys_by_rider ON journeys (rider_id);
VACUUM ANALYZE;

CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
AS 'BEGIN PERFORM pg_sleep(TG_ARGV[0]::float); RETURN NEW; END';
