package accounts;

import java.util.List;
import java.util.Map;
import org.springframework.context.annotation.Profile;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.JsonNodeFactory;
import tools.jackson.databind.node.ObjectNode;

/** Accounts as entities. The entity host loads, fences and saves them; this class keeps nothing. */
@RestController
@Profile("!messages")
class Entities {
  record Call(long n, String method, String key, List<JsonNode> args, JsonNode state) {}

  @GetMapping("/parti/manifest")
  Map<String, Object> manifest() {
    var methods = Map.of("add", "turn", "balance", "shared");
    var kinds = Map.of("Account", Map.of("methods", methods));
    return Map.of("protocol", 1, "private", true, "kinds", kinds);
  }

  @PostMapping("/parti/turns")
  Map<String, Object> run(@RequestBody Call call) {
    // A JSON tree keeps the fields that a newer release has saved. A record would drop them.
    var state = call.state() instanceof ObjectNode old ? old : JsonNodeFactory.instance.objectNode();
    return switch (call.method()) {
      case "add" -> add(call, state);
      case "balance" -> Map.of("n", call.n(), "ok", balance(state));
      default -> Map.of("n", call.n(), "refused", "there is no method " + call.method());
    };
  }

  private static Map<String, Object> add(Call call, ObjectNode state) {
    if (call.args().size() != 1 || !call.args().get(0).isIntegralNumber()) {
      return Map.of("n", call.n(), "refused", "add takes one whole number, not " + call.args());
    }
    long next = Math.addExact(balance(state), call.args().get(0).longValue());
    if (next < 0) {
      return Map.of("n", call.n(), "error", "InsufficientFunds", "args", List.of(call.key()));
    }
    return Map.of("n", call.n(), "ok", next, "state", state.put("balance", next));
  }

  private static long balance(ObjectNode state) {
    return state.has("balance") ? state.get("balance").longValue() : 0;
  }
}
