/** The entries of a map in a sandbox, ordered by the UTF-8 bytes of their keys as in a database. */

import type { Entry, MapRead, PageEntry } from "./protocol.js";

/** Entries in the order of their keys. The array is replaced and never changed. */
export type Rows = readonly Row[];

interface Row {
  bytes: Buffer;
  entry: PageEntry;
}

/** Returns the rows after some entries were set, and then others deleted. */
export function changedRows(rows: Rows, set: PageEntry[], deleted: readonly string[]): Rows {
  const changed = [...rows];
  const added = set.map((entry) => ({ bytes: Buffer.from(entry.key), entry }));
  for (const row of added.sort((a, b) => a.bytes.compare(b.bytes))) {
    const index = firstFrom(changed, row.bytes);
    changed.splice(index, Number(changed[index]?.entry.key === row.entry.key), row);
  }
  const gone = new Set(deleted);
  return gone.size ? changed.filter(({ entry }) => !gone.has(entry.key)) : changed;
}

/** Returns the fields of an object as entries. */
export function entriesOf(values: object, version: number): (PageEntry & Entry)[] {
  return Object.entries(values).map(([key, value]: [string, unknown]) => ({ key, version, value }));
}

/** Returns the entries with which the entity host responds to a read. */
export function readRows(saved: Rows, read: MapRead): PageEntry[] {
  if ("keys" in read) {
    return read.keys.flatMap((key) => {
      const entry = saved[firstFrom(saved, Buffer.from(key))]?.entry;
      return entry?.key === key ? [entry] : [];
    });
  }
  const own = read.set.map((key) => ({ key }));
  const rows = changedRows(read.clear ? [] : saved, own, read.delete);
  const from = (key: string) => firstFrom(rows, Buffer.from(key));
  const start = Math.max(from(read.prefix), from(`${read.after}\0`));
  const end = Math.min(
    start + read.limit,
    read.before === undefined ? Infinity : from(read.before),
  );
  const entries = rows.slice(start, end).map(({ entry }) => entry);
  return entries.filter(({ key }) => key.startsWith(read.prefix));
}

/** Returns the index of the first row whose key is not below these bytes. */
function firstFrom(rows: Rows, bytes: Buffer): number {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (rows[middle]?.bytes.compare(bytes) === -1) low = middle + 1;
    else high = middle;
  }
  return low;
}
