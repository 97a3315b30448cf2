// SPDX-License-Identifier: MIT
// A vendor's backend with HttpClient, pgJDBC and HikariCP. See docs/use-cases/connect-your-backend.md.

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.net.*;
import java.net.http.*;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.SQLException;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import javax.net.SocketFactory;

public class Backend {
    static final Map<String, String> ENV = System.getenv();
    // Customers can share this client, because each request names its endpoint. With a proxy they could not: Java
    // reuses connections without comparing the proxy's user name. The token is valid for all, so follow no redirect.
    static final HttpClient HTTP = HttpClient.newBuilder().followRedirects(HttpClient.Redirect.NEVER).build();
    static final Map<String, HikariDataSource> POOLS = new ConcurrentHashMap<>(); // one for each customer

    static HttpResponse<String> send(String method, String url, String... headers) throws IOException {
        var request = HttpRequest.newBuilder(URI.create(url)).method(method, HttpRequest.BodyPublishers.noBody())
                .headers(headers).timeout(Duration.ofSeconds(30)).build();
        try {
            return HTTP.send(request, HttpResponse.BodyHandlers.ofString());
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            throw new IOException(error);
        }
    }

    static JsonObject put(String url, String... headers) throws IOException {
        var response = send("PUT", url, headers);
        if (response.statusCode() != 200) throw new IOException(response.statusCode() + " " + response.body().strip());
        return JsonParser.parseString(response.body()).getAsJsonObject();
    }

    /** Creates the tenant, and returns the token for its agents. Fails if the id is taken. */
    static String add(String customer) throws IOException {
        return put(ENV.get("ADMIN_URL") + "/tenants/" + URLEncoder.encode(customer, UTF_8),
                "Authorization", "Bearer " + ENV.get("ADMIN_TOKEN"), "If-None-Match", "*").get("token").getAsString();
    }

    static String call(String customer) throws IOException {
        var response = send("GET", ENV.get("PROXY_URL") + "/orders/1",
                "X-Piko-Authorization", "Bearer " + ENV.get("PROXY_TOKEN"), "X-Piko-Endpoint", customer + "-api");
        return response.statusCode() + " " + response.body().strip();
    }

    /** Connects to a local port of the forward, while the driver verifies the host name of its URL. */
    public static class Sockets extends SocketFactory {
        private final String customer;

        public Sockets(String customer) { this.customer = customer; }

        @Override public Socket createSocket() {
            return new Socket() {
                @Override public void connect(SocketAddress address, int timeout) throws IOException {
                    var target = (InetSocketAddress) address;
                    var url = "http://" + ENV.getOrDefault("FORWARD_ADDR", "127.0.0.1:1080") + "/ports/"
                            + URLEncoder.encode(customer, UTF_8) + "/"
                            + URLEncoder.encode(target.getHostString(), UTF_8) + ":" + target.getPort();
                    var login = Base64.getEncoder().encodeToString((":" + ENV.get("FORWARD_PASSWORD")).getBytes(UTF_8));
                    int port = put(url, "Authorization", "Basic " + login).get("port").getAsInt();
                    super.connect(new InetSocketAddress("127.0.0.1", port), timeout);
                }
            };
        }

        // pgJDBC calls none of these.
        @Override public Socket createSocket(String host, int port) { throw unused(); }
        @Override public Socket createSocket(InetAddress host, int port) { throw unused(); }
        @Override public Socket createSocket(String host, int port, InetAddress from, int at) { throw unused(); }
        @Override public Socket createSocket(InetAddress host, int port, InetAddress from, int at) { throw unused(); }
        private static RuntimeException unused() { return new UnsupportedOperationException(); }
    }

    static HikariDataSource createPool(String customer) throws IOException {
        var pool = new HikariDataSource(); // connects at its first use
        pool.setJdbcUrl("jdbc:postgresql://db.corp:5432/orders?sslmode=verify-full");
        pool.addDataSourceProperty("sslrootcert", "customers/" + customer + "/ca.pem");
        pool.addDataSourceProperty("socketFactory", Sockets.class.getName());
        pool.addDataSourceProperty("socketFactoryArg", customer);
        pool.setUsername("vendor");
        pool.setPassword(Files.readString(Path.of("customers", customer, "password")).strip());
        pool.setMaximumPoolSize(4);
        return pool;
    }

    static String query(String customer) throws IOException, SQLException {
        if (!POOLS.containsKey(customer)) POOLS.putIfAbsent(customer, createPool(customer));
        try (var connection = POOLS.get(customer).getConnection();
                var statement = connection.createStatement();
                var rows = statement.executeQuery("select item from orders")) {
            var items = new StringJoiner(",");
            while (rows.next()) items.add(rows.getString("item"));
            return items.toString();
        }
    }

    public static void main(String[] arguments) {
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            var words = lines.nextLine().strip().split("\\s+");
            try {
                System.out.println(switch (words.length == 2 ? words[0] : "") {
                    case "add" -> add(words[1]);
                    case "call" -> call(words[1]);
                    case "query" -> query(words[1]);
                    default -> "error: expected add, call or query, and a customer";
                });
            } catch (IOException | SQLException error) {
                System.out.println("error: " + error);
            }
        }
    }
}
