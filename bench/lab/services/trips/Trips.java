import com.rabbitmq.client.Channel;
import com.rabbitmq.client.ConnectionFactory;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.InetSocketAddress;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Records trips and publishes them for billing. Files in the working directory are its feature flags. */
public final class Trips {
    private static final Logger LOG = Logger.getLogger("trips");
    private static final String DEFECT = System.getenv("DEFECT");
    private static final double SEVERITY = Double.parseDouble(System.getenv("SEVERITY"));
    private static final HikariDataSource POOL = new HikariDataSource();
    private static final Queue<Connection> LEAKED_CONNECTIONS = new ConcurrentLinkedQueue<>();
    private static final Queue<byte[]> LEAKED_BUFFERS = new ConcurrentLinkedQueue<>();
    private static final Semaphore INVOICE_RENDERER = new Semaphore(1, true);
    private static final int FLAT_FARE_CENTS = 600;
    private static final AtomicInteger QUOTE_TIMEOUTS = new AtomicInteger();
    private static volatile long circuitOpenUntilMs;
    private static Channel channel;

    /** Handles a request's query parameters and returns the response status. */
    private interface Endpoint {
        int handle(Map<String, Integer> query) throws Exception;
    }

    private static int createTrip(Map<String, Integer> query) throws Exception {
        int rider = query.get("rider");
        int station = query.get("station");
        if (fetch(System.getenv("STATIONS_URL") + "/stations/" + station, 4000) == null || rider % 25 == 0) {
            LOG.warning("rejected trip of rider " + rider + " from station " + station);
            return 409;
        }

        int cents = quoteFare(station);
        execute("INSERT INTO journeys (rider_id, cents) VALUES (?, ?)", rider, cents);
        publish("{\"rider\": " + rider + ", \"cents\": " + cents + "}");
        LOG.info("recorded trip of rider " + rider + " for " + cents + " cents");
        return 201;
    }

    /** Falls back to a flat fare on a timeout. Three timeouts without a success open the circuit breaker for five seconds. */
    private static int quoteFare(int station) throws IOException {
        if (System.currentTimeMillis() >= circuitOpenUntilMs) {
            try {
                String quote = fetch(System.getenv("FARES_URL") + "/quote/" + station, 3000);
                QUOTE_TIMEOUTS.set(0);
                return Integer.parseInt(quote);
            } catch (SocketTimeoutException error) {
                if (QUOTE_TIMEOUTS.incrementAndGet() >= 3) {
                    circuitOpenUntilMs = System.currentTimeMillis() + 5000;
                }
            }
        }

        LOG.warning("no quote available, charging the flat fare");
        return FLAT_FARE_CENTS;
    }

    private static int getHistory(Map<String, Integer> query) throws SQLException {
        execute("SELECT count(*), sum(cents) FROM journeys WHERE rider_id = ?", query.get("rider"));
        return 200;
    }

    private static int getInvoice(Map<String, Integer> query) throws Exception {
        execute("SELECT sum(cents) FROM charges WHERE rider_id = ?", query.get("rider"));
        Files.readString(Path.of("invoice.template"));

        // Sleeping stands in for rendering, so that a surge saturates this service without starving the other lanes.
        if (!INVOICE_RENDERER.tryAcquire(3, TimeUnit.SECONDS)) {
            return 503;
        }
        Thread.sleep(150);
        INVOICE_RENDERER.release();
        return 200;
    }

    /** Returns the response body, or null for status 404. */
    private static String fetch(String url, int timeoutMs) throws IOException {
        var connection = (HttpURLConnection) URI.create(url).toURL().openConnection();
        connection.setReadTimeout(timeoutMs);
        if (connection.getResponseCode() == 404) {
            return null;
        }

        try (var body = connection.getInputStream()) {
            return new String(body.readAllBytes());
        }
    }

    private static void execute(String sql, int... parameters) throws SQLException {
        try (var connection = POOL.getConnection(); var statement = connection.prepareStatement(sql)) {
            for (int index = 0; index < parameters.length; index++) {
                statement.setInt(index + 1, parameters[index]);
            }
            statement.execute();
        }
    }

    private static synchronized void publish(String message) throws Exception {
        if (channel == null || !channel.isOpen()) {
            var factory = new ConnectionFactory();
            factory.setUri(System.getenv("BROKER_URL"));
            factory.setAutomaticRecoveryEnabled(false);
            factory.setHandshakeTimeout(2000);
            channel = factory.newConnection().createChannel();
        }
        channel.basicPublish("", "finished-trips", null, message.getBytes());
    }

    private static void applyDefects(Map<String, Integer> query) throws InterruptedException, SQLException {
        if (DEFECT.equals("slow")) {
            Thread.sleep((long) (SEVERITY * 1000));
        }
        if (DEFECT.equals("throws") && Math.random() < SEVERITY) {
            query.put("rider", query.get("riderId").intValue());
        }

        if (Files.exists(Path.of("leak-memory"))) {
            LEAKED_BUFFERS.add(new byte[6 << 20]);
        }
        if (Files.exists(Path.of("leak-connections"))) {
            LEAKED_CONNECTIONS.add(POOL.getConnection());
        }
    }

    private static void route(HttpServer server, String path, Endpoint endpoint) {
        server.createContext(path, exchange -> {
            int status = 500;
            try {
                var query = new HashMap<String, Integer>();
                for (String pair : exchange.getRequestURI().getQuery().split("&")) {
                    query.put(pair.split("=")[0], Integer.valueOf(pair.split("=")[1]));
                }
                applyDefects(query);
                boolean isKeyUnknown = Files.exists(Path.of("stale-signing-keys")) && query.get("rider") % 3 != 0;
                status = isKeyUnknown ? 401 : endpoint.handle(query);
            } catch (Exception | OutOfMemoryError error) {
                LOG.log(Level.SEVERE, "request to " + path + " failed", error);
            }

            exchange.sendResponseHeaders(status, -1);
            exchange.close();
        });
    }

    public static void main(String[] arguments) throws Exception {
        POOL.setJdbcUrl("jdbc:" + System.getenv("DATABASE_URL"));
        POOL.setMaximumPoolSize(8);
        POOL.setConnectionTimeout(2000);
        execute("SELECT 1");

        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT"))), 0);
        route(server, "/trips", Trips::createTrip);
        route(server, "/history", Trips::getHistory);
        route(server, "/invoice", Trips::getInvoice);
        server.createContext("/healthz", exchange -> {
            exchange.sendResponseHeaders(200, -1);
            exchange.close();
        });
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
    }
}
