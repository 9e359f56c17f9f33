import com.sun.net.httpserver.HttpServer;

public class Hello {
    public static void main(String[] args) throws Exception {
        var visits = new java.util.concurrent.ConcurrentHashMap<String, Integer>();
        var port = Integer.parseInt(System.getenv("PORT"));
        var server = HttpServer.create(new java.net.InetSocketAddress("127.0.0.1", port), 0);
        server.setExecutor(java.util.concurrent.Executors.newCachedThreadPool());
        server.createContext("/messages", call -> {
            call.getRequestBody().readAllBytes();
            var epoch = call.getRequestHeaders().getFirst("Parti-Epoch");
            var user = call.getRequestHeaders().getFirst("Parti-Key");
            var reply = "visit " + visits.merge(epoch + " " + user, 1, Integer::sum) + " of " + user;
            call.sendResponseHeaders(200, reply.length());
            try (var body = call.getResponseBody()) { body.write(reply.getBytes()); }
        });
        server.start();
    }
}
