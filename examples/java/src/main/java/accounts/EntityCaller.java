package accounts;

import static java.nio.charset.StandardCharsets.UTF_8;

import accounts.Outcome.Kind;
import java.io.IOException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;

/** Calls entities through the sidecar of its own pod. All threads can share one instance. */
final class EntityCaller {
  private final HttpClient client =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY).build();
  private final String url;

  EntityCaller(String url) {
    this.url = url;
  }

  /** Adds to an account. A repeat with the same id gets the first answer, and adds nothing. */
  Outcome add(String account, long amount, String id) {
    // URLEncoder writes a plus sign as %2B. The sidecar would read a bare one as a space.
    var query = "?key=" + URLEncoder.encode(account, UTF_8) + "&id=" + URLEncoder.encode(id, UTF_8);
    var request = HttpRequest.newBuilder(URI.create(url + "/v1/entities/Account/add" + query))
        .timeout(Duration.ofSeconds(35)) // the sidecar itself gives up after 30 s
        .POST(BodyPublishers.ofString("[" + amount + "]"))
        .build();
    try {
      var response = client.send(request, BodyHandlers.ofString());
      var kind = switch (response.headers().firstValue("Parti-Executed").orElse("unknown")) {
        case "yes" -> response.statusCode() == 200 ? Kind.OK : Kind.FAILED;
        case "no" -> Kind.NOT_EXECUTED;
        default -> Kind.UNKNOWN;
      };
      return new Outcome(kind, response.body());
    } catch (IOException error) {
      return new Outcome(Kind.UNKNOWN, error.toString());
    } catch (InterruptedException error) {
      Thread.currentThread().interrupt();
      return new Outcome(Kind.UNKNOWN, error.toString());
    }
  }
}
