package accounts;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;
import java.util.UUID;
import java.util.function.Function;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Runs the server, or with the argument "call" or "send", a client that reads standard input. */
@SpringBootApplication
public class Main {
  public static void main(String[] args) {
    if (List.of(args).contains("call")) {
      var caller = new EntityCaller(variable("PARTI_URL"));
      forEachLine(words -> caller.add(words[0], Long.parseLong(words[1]), idIn(words)));
    } else if (List.of(args).contains("send")) {
      try (var sender = new MessageSender(variable("PARTI_ADDRESS"))) {
        forEachLine(words -> sender.add(words[0], Long.parseLong(words[1])));
      }
    } else {
      SpringApplication.run(Main.class, args);
    }
  }

  /** Prints the outcome of each line of the form "ACCOUNT AMOUNT" or "ACCOUNT AMOUNT ID". */
  private static void forEachLine(Function<String[], Outcome> request) {
    var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines();
    lines.filter(line -> !line.isBlank()).forEach(line -> {
      if (!line.matches("\\s*\\S+\\s+-?\\d+(\\s+\\S+)?\\s*")) {
        throw new IllegalArgumentException("expected an account and a whole number: " + line);
      }
      var outcome = request.apply(line.strip().split("\\s+"));
      System.out.println(outcome.kind() + " " + outcome.text().strip());
    });
  }

  private static String idIn(String[] words) {
    return words.length > 2 ? words[2] : UUID.randomUUID().toString();
  }

  private static String variable(String name) {
    var value = System.getenv(name);
    if (value == null) {
      throw new IllegalStateException(name + " is not set: start this with `parti dev run --`");
    }
    return value;
  }
}
