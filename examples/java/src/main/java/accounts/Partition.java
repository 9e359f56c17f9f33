package accounts;

import java.util.HashMap;
import java.util.Map;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.transaction.support.TransactionTemplate;

/** The accounts of one partition during one epoch: cached in memory, and written through a fence. */
final class Partition {
  /** A message has changed nothing, for the reason in the text. */
  static final class Rejected extends RuntimeException {
    Rejected(String text) {
      super(text);
    }
  }

  final long epoch;
  private final int number;
  private final JdbcClient database;
  private final TransactionTemplate transactions;
  private final Map<String, Long> balances = new HashMap<>();

  Partition(int number, long epoch, JdbcClient database, TransactionTemplate transactions) {
    this.number = number;
    this.epoch = epoch;
    this.database = database;
    this.transactions = transactions;
  }

  /** Adds to an account, and returns its new balance. */
  synchronized long add(String account, long amount) {
    Long cached = balances.remove(account); // a commit that fails may still have taken effect
    long balance = transactions.execute(transaction -> {
      raiseFence();
      long next = Math.addExact(cached != null ? cached : read(account), amount);
      if (next < 0) {
        throw new Rejected("insufficient funds");
      }
      database.sql("INSERT INTO accounts VALUES (?, ?) ON CONFLICT (name) DO UPDATE SET balance = ?")
          .params(account, next, next).update();
      return next;
    });
    balances.put(account, balance);
    return balance;
  }

  /** Keeps older epochs from writing. Throws if a newer owner has done the same. */
  void raiseFence() {
    int changed = database.sql("""
        INSERT INTO fences (partition, epoch) VALUES (?, ?)
        ON CONFLICT (partition) DO UPDATE SET epoch = excluded.epoch
        WHERE fences.epoch <= excluded.epoch""").params(number, epoch).update();
    if (changed == 0) {
      throw new Rejected("the database has a newer epoch than " + epoch + " for partition " + number);
    }
  }

  private long read(String account) {
    var query = database.sql("SELECT balance FROM accounts WHERE name = ?").param(account);
    return query.query(Long.class).optional().orElse(0L);
  }
}
