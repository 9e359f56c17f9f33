// A shop of two entities: articles count their stock, and customers their purchases.
import { entity, EntityError } from "parti";

export const Customer = entity("Customer", {
  state: { count: 0 },
  turns: { thank: (c, pieces: number) => void (c.state.count += pieces) },
  shared: { pieces: (c) => c.state.count },
});

export const Article = entity("Article", {
  state: { count: 0 },
  turns: {
    sell(c, buyer: string) {
      if (c.state.count === 0) throw new EntityError("SoldOut", c.key);
      c.tell(Customer, buyer).thank(1);
      return --c.state.count;
    },
    reorder(c, seconds: number) {
      c.remind("restock", { args: [3], afterMs: seconds * 1000 });
    },
    restock: (c, pieces: number) => (c.state.count += pieces),
  },
  shared: { pieces: (c) => c.state.count },
});
