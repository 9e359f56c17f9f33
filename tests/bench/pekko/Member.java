import com.typesafe.config.ConfigFactory;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.LongAdder;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.pekko.actor.AbstractActor;
import org.apache.pekko.actor.ActorRef;
import org.apache.pekko.actor.ActorSystem;
import org.apache.pekko.actor.Props;
import org.apache.pekko.cluster.sharding.ClusterSharding;
import org.apache.pekko.cluster.sharding.ClusterShardingSettings;
import org.apache.pekko.cluster.sharding.ShardRegion;
import org.apache.pekko.pattern.Patterns;

/**
 * A member of Pekko Cluster Sharding, with the commands and the output of application.py.
 *
 * <p>Its arguments are HOST FIRST_HOST PORT SHARDS TIMEOUT_S. A message is a string, which Pekko
 * writes with a built-in serializer that needs neither reflection nor a schema.
 */
public class Member {
  static final int MEMBERS = 3;
  static final String PADDING = " " + "x".repeat(255);
  static final String COORDINATOR = "/system/sharding/EchoCoordinator/singleton/coordinator";
  static final PrintStream RECORDS = System.out;
  static ActorSystem system;
  static ActorRef region;
  static Duration timeout;

  public static class Echo extends AbstractActor {
    final String owner = UUID.randomUUID().toString();

    @Override
    public Receive createReceive() {
      return receiveBuilder().match(String.class, this::echo).build();
    }

    void echo(String message) {
      if (message.startsWith("p")) write("run", keyOf(message), System.nanoTime(), owner);
      sender().tell(message, self());
    }
  }

  static String keyOf(String message) {
    return message.substring(0, message.indexOf(' '));
  }

  static void write(Object... words) {
    RECORDS.println(Arrays.stream(words).map(String::valueOf).collect(Collectors.joining(" ")));
  }

  static CompletionStage<Object> call(String key) {
    return Patterns.ask(region, key + PADDING, timeout);
  }

  static void probe(long intervalNs, List<String> keys) {
    long dueNs = System.nanoTime();
    while (true) {
      for (String key : keys) {
        long sentNs = System.nanoTime();
        write("call", key, sentNs);
        call(key).thenRunAsync(
            () -> write("answer", key, sentNs, System.nanoTime()), system.dispatcher());
        dueNs = Math.max(dueNs + intervalNs, System.nanoTime());
        while (System.nanoTime() < dueNs) LockSupport.parkNanos(dueNs - System.nanoTime());
      }
    }
  }

  static void repeat(int keys, long untilNs, LongAdder answers, CountDownLatch ended) {
    if (System.nanoTime() >= untilNs) {
      ended.countDown();
      return;
    }
    // On two cores, the default executor would start a thread for each reply.
    call("k" + ThreadLocalRandom.current().nextInt(keys)).whenCompleteAsync((reply, error) -> {
      if (error == null) answers.increment();
      repeat(keys, untilNs, answers, ended);
    }, system.dispatcher());
  }

  static double rate(int inFlight, int keys, double seconds) throws InterruptedException {
    var answers = new LongAdder();
    var ended = new CountDownLatch(inFlight);
    long begunNs = System.nanoTime();
    long untilNs = begunNs + (long) (seconds * 1e9);
    for (int n = 0; n < inFlight; n++) repeat(keys, untilNs, answers, ended);
    ended.await();
    return answers.sum() * 1e9 / (System.nanoTime() - begunNs);
  }

  static int registeredRegions() {
    return Patterns.ask(region, ShardRegion.getCurrentRegionsInstance(), Duration.ofSeconds(1))
        .thenApply(reply -> ((ShardRegion.CurrentRegions) reply).getRegions().size())
        .exceptionally(error -> 0).toCompletableFuture().join();
  }

  static boolean runsCoordinator() {
    var found = system.actorSelection(COORDINATOR).resolveOne(timeout);
    return found.handle((actor, error) -> error == null).toCompletableFuture().join();
  }

  public static void main(String[] arguments) throws InterruptedException {
    System.setOut(System.err); // Pekko logs to the standard output
    timeout = Duration.ofSeconds(Long.parseLong(arguments[4]));
    var addresses = ConfigFactory.parseMap(Map.of(
        "pekko.remote.artery.canonical.hostname", arguments[0],
        "pekko.remote.artery.canonical.port", arguments[2],
        "pekko.cluster.seed-nodes", List.of("pekko://peer@" + arguments[1] + ":" + arguments[2])));
    system = ActorSystem.create("peer", addresses.withFallback(ConfigFactory.load()));
    var extractor = new ShardRegion.HashCodeMessageExtractor(Integer.parseInt(arguments[3])) {
      @Override
      public String entityId(Object message) {
        return keyOf((String) message);
      }
    };
    region = ClusterSharding.get(system).start(
        "Echo", Props.create(Echo.class, Echo::new), ClusterShardingSettings.create(system), extractor);
    while (registeredRegions() < MEMBERS) Thread.sleep(200); // so that the first placement is even
    write("reply", "up");
    for (var commands = new Scanner(System.in); commands.hasNextLine(); ) {
      String[] words = commands.nextLine().split(" ");
      switch (words[0]) {
        case "probe" -> {
          var keys = List.of(words).subList(2, words.length);
          new Thread(() -> probe(Long.parseLong(words[1]), keys)).start();
          write("reply", "probing");
        }
        case "rate" -> write("reply", rate(
            Integer.parseInt(words[1]), Integer.parseInt(words[2]), Double.parseDouble(words[3])));
        case "leads" -> write("reply", runsCoordinator());
        default -> throw new IllegalArgumentException("unknown command " + words[0]);
      }
    }
  }
}
