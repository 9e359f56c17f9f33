/** A binary heap of items with a time. */

export class Heap<T extends { atMs: number }> {
  readonly #items: T[] = [];

  /** The item with the earliest time. */
  get first(): T | undefined {
    return this.#items[0];
  }

  push(item: T): void {
    let index = this.#items.length;
    while (index > 0) {
      const above = (index - 1) >> 1;
      const parent = this.#items[above];
      if (!parent || parent.atMs <= item.atMs) break;
      [this.#items[index], index] = [parent, above];
    }
    this.#items[index] = item;
  }

  removeFirst(): void {
    const item = this.#items.pop();
    if (!item || !this.#items.length) return;
    let index = 0;
    for (;;) {
      const left = 2 * index + 1;
      const below = this.#timeAt(left + 1) < this.#timeAt(left) ? left + 1 : left;
      const child = this.#items[below];
      if (!child || item.atMs <= child.atMs) break;
      [this.#items[index], index] = [child, below];
    }
    this.#items[index] = item;
  }

  #timeAt(index: number): number {
    return this.#items[index]?.atMs ?? Infinity;
  }
}
