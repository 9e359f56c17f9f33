package accounts;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.context.annotation.Profile;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.DeleteMapping;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.PutMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.util.UriUtils;

/** Accounts behind the HTTP route: the sidecar posts each message here, one at a time for a partition. */
@RestController
@Profile("messages")
class Messages {
  record Add(long amount) {}

  private final Map<Integer, Partition> held = new ConcurrentHashMap<>();
  private final JdbcClient database;
  private final TransactionTemplate transactions;

  Messages(JdbcClient database, TransactionTemplate transactions) {
    this.database = database;
    this.transactions = transactions;
  }

  @PostMapping("/messages")
  long add(@RequestHeader("Parti-Partition") int number, @RequestHeader("Parti-Epoch") long epoch,
      @RequestHeader("Parti-Key") String key, @RequestBody Add message) {
    return partition(number, epoch).add(UriUtils.decode(key, UTF_8), message.amount());
  }

  @PutMapping("/partitions/{number}")
  void assign(@PathVariable int number, @RequestHeader("Parti-Epoch") long epoch) {
    partition(number, epoch).raiseFence();
  }

  /** Drops a partition's memory, unless a PUT of a newer epoch has overtaken this request. */
  @DeleteMapping("/partitions/{number}")
  void revoke(@PathVariable int number, @RequestHeader("Parti-Epoch") long epoch) {
    held.computeIfPresent(number, (_, old) -> old.epoch > epoch ? old : null);
  }

  /** Answers 409. After 429 or 503, the caller would get an unknown outcome. */
  @ExceptionHandler
  ResponseEntity<String> rejected(Partition.Rejected error) {
    return ResponseEntity.status(HttpStatus.CONFLICT).body(error.getMessage());
  }

  /** Returns the partition's memory for this epoch. What an older epoch has left is stale. */
  private Partition partition(int number, long epoch) {
    var found = held.compute(number, (_, old) ->
        old != null && old.epoch >= epoch ? old : new Partition(number, epoch, database, transactions));
    if (found.epoch > epoch) {
      throw new Partition.Rejected("epoch " + epoch + " of partition " + number + " is over");
    }
    return found;
  }
}
