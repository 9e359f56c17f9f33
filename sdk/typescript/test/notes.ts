/** Helpers in a module of their own, which name a field that only a newer release knows. */

import { z } from "zod";

export const NOTED = z.object({ note: z.string().optional() });

export function noteOf(item: { note?: string }): string | undefined {
  return item.note;
}

export function idOf(item: { id: string }): string {
  return item.id;
}

class Base {
  read(item: { note?: string }): string | undefined {
    return noteOf(item);
  }
}

export class Reader extends Base {}

export const reader = new Reader();
