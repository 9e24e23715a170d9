import com.sun.net.httpserver.HttpServer;
import io.opentelemetry.api.GlobalOpenTelemetry;
import io.opentelemetry.api.metrics.LongCounter;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.concurrent.TimeUnit;
import java.util.logging.Logger;

/**
 * Sends orders to its own HTTP server. Under the OpenTelemetry Java agent, each order yields a client span, a server span, a log
 * record and an increment of a counter. The arguments are the number of orders and the maximum number per second.
 */
public final class OrderService {
    private static final Logger LOGGER = Logger.getLogger("orders");

    private OrderService() {}

    public static void main(String[] args) throws IOException, InterruptedException {
        int orders = Integer.parseInt(args[0]);
        long intervalNanos = TimeUnit.SECONDS.toNanos(1) / Integer.parseInt(args[1]);
        LOGGER.setUseParentHandlers(false);
        HttpServer server = startServer();

        try {
            long start = System.nanoTime();
            for (int order = 0; order < orders; order++) {
                TimeUnit.NANOSECONDS.sleep(start + order * intervalNanos - System.nanoTime());
                placeOrder(server.getAddress().getPort(), order);
            }
        } finally {
            // This waits for the last handler, so that its span ends before the agent's shutdown hook flushes.
            server.stop(0);
        }
    }

    private static HttpServer startServer() throws IOException {
        LongCounter placed = GlobalOpenTelemetry.getMeter("orders").counterBuilder("orders.placed").build();
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/orders", exchange -> {
            LOGGER.info("placed order " + exchange.getRequestURI().getQuery());
            placed.add(1);
            exchange.sendResponseHeaders(HttpURLConnection.HTTP_NO_CONTENT, -1);
            exchange.close();
        });

        server.start();
        return server;
    }

    private static void placeOrder(int port, int order) throws IOException {
        URI uri = URI.create("http://127.0.0.1:" + port + "/orders?" + order);
        uri.toURL().openStream().close();
    }
}
