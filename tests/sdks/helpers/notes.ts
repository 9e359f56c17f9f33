// Helpers that name the field `note`, alongside one that does not.

import { z } from "zod";

export interface Item {
  id: string;
  n: number;
  note?: string;
}

export const NOTED = z.object({ note: z.string().optional() });
export const tools = { idOf: (item: Item) => item.id, read: (item: Item) => inner(item) };

export function noteOf(item: Item): unknown {
  return item.note;
}

export function idOf(item: Item): unknown {
  const inner = item.id;
  return inner;
}

export default function (item: Item): unknown {
  return inner(item);
}

function inner({ note }: Item): unknown {
  return note;
}

class Base {
  read(item: Item): unknown {
    return noteOf(item);
  }
}

export class Reader extends Base {}

export const reader = new Reader();
export { inner as renamed };
