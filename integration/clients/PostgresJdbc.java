// Tests the JDBC driver against the PostgreSQL port in the first argument.

import java.math.BigDecimal;
import java.sql.*;
import java.time.*;
import java.util.*;

public class PostgresJdbc {
    static void check(Object actual, Object expected) {
        if (!Objects.deepEquals(actual, expected)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }

    static <T> void checkType(Connection connection, String type, T value) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement("SELECT CAST(? AS " + type + ")")) {
            statement.setObject(1, value);
            // The second execution uses a named statement and binary results.
            for (int run = 0; run < 2; run++) {
                ResultSet rows = statement.executeQuery();
                rows.next();
                if (value instanceof Long[]) {
                    check(rows.getArray(1).getArray(), value);
                } else {
                    check(value instanceof byte[] ? rows.getBytes(1) : rows.getObject(1, value.getClass()), value);
                }
            }
        }
    }

    static List<String> column(ResultSet rows, String name) throws SQLException {
        List<String> values = new ArrayList<>();
        while (rows.next()) {
            values.add(rows.getString(name));
        }
        return values;
    }

    static void checkMetadata(DatabaseMetaData metadata) throws SQLException {
        check(column(metadata.getSchemas(), "TABLE_SCHEM").contains("public"), true);
        check(column(metadata.getTables(null, "public", "sp%", new String[] {"TABLE"}), "TABLE_NAME"), List.of("spans"));
        check(column(metadata.getColumns(null, "public", "spans", "time%"), "TYPE_NAME"), List.of("timestamptz", "int8"));
        check(column(metadata.getTypeInfo(), "TYPE_NAME").contains("float8"), true);
        check(metadata.getPrimaryKeys(null, "public", "spans").next(), false);
        check(metadata.getIndexInfo(null, "public", "spans", false, false).next(), false);
        check(metadata.getImportedKeys(null, "public", "spans").next(), false);
    }

    public static void main(String[] args) throws SQLException {
        String url = "jdbc:postgresql://127.0.0.1:" + args[0] + "/pay?user=ann&prepareThreshold=1";
        try (Connection connection = DriverManager.getConnection(url)) {
            check(connection.isValid(30), true);
            checkMetadata(connection.getMetaData());
            checkType(connection, "boolean", true);
            checkType(connection, "integer", -7);
            checkType(connection, "bigint", 9007199254740993L);
            checkType(connection, "double precision", 0.1);
            checkType(connection, "numeric(10, 3)", new BigDecimal("-12345.067"));
            checkType(connection, "text", "\u00e4'b");
            checkType(connection, "bytea", new byte[] {0, -1});
            checkType(connection, "date", LocalDate.of(1999, 12, 31));
            checkType(connection, "time", LocalTime.of(1, 2, 3, 4000));
            checkType(connection, "timestamp", LocalDateTime.of(2026, 1, 2, 3, 4, 5));
            checkType(connection, "timestamptz", OffsetDateTime.parse("2026-01-02T03:04:05.123456Z"));
            checkType(connection, "bigint[]", new Long[] {1L, null, 3L});

            PreparedStatement samples = connection.prepareStatement("SELECT value FROM samples WHERE time > ?");
            samples.setTimestamp(1, new Timestamp(0));
            ResultSet rows = samples.executeQuery();
            check(rows.next() ? rows.getDouble(1) : null, 3.0);

            // The driver sends a cancel request after the timeout.
            Statement statement = connection.createStatement();
            statement.setQueryTimeout(1);
            try {
                statement.executeQuery("SELECT count(*) FROM generate_series(1, 1000000) AS a(x),"
                        + " generate_series(1, 1000000) AS b(y) WHERE (x * y) % 1000003 = 7");
                throw new AssertionError("the long query finished");
            } catch (SQLException error) {
                check(error.getMessage(), "ERROR: canceling statement due to user request");
            }

            // The fetch size takes effect only in a transaction.
            connection.setAutoCommit(false);
            statement = connection.createStatement();
            statement.setFetchSize(10);
            rows = statement.executeQuery("SELECT x FROM generate_series(1, 25) AS a(x)");
            long sum = 0;
            while (rows.next()) {
                sum += rows.getLong(1);
            }
            check(sum, 325L);
            connection.commit();
        }
    }
}
