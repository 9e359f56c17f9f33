/**
 * The forms in which the SDK takes times and durations. The types of `Temporal` are described by
 * their members, so that an application compiles without TypeScript's library for them.
 */

/** Milliseconds, or a `Temporal.Duration` of days or smaller units. A day has 24 hours. */
export type Span = number | { total(unit: "milliseconds"): number };

/** A `Date`, a `Temporal.Instant` or a `Temporal.ZonedDateTime`. */
export type Moment = Date | { readonly epochNanoseconds: bigint };

/** @internal Returns the milliseconds of a span, or `undefined` if there is none. */
export function spanMs(span: Span | undefined, name: string): number | undefined {
  if (span == null) return undefined;
  if (typeof span === "number") return span;
  try {
    return span.total("milliseconds");
  } catch (cause) {
    const forms = "milliseconds, or a Temporal.Duration without weeks, months and years";
    throw new TypeError(`${name} must be ${forms}, not ${shown(span)}`, { cause });
  }
}

/** @internal Returns the milliseconds since 1970, rounded up so that a reminder is never early. */
export function momentMs(moment: Moment, name: string): number {
  const { epochNanoseconds: ns, getTime } = moment as {
    epochNanoseconds?: unknown;
    getTime?: unknown;
  };
  if (typeof ns === "bigint") return Number(ns / 1_000_000n) + Number(ns % 1_000_000n > 0n);
  if (typeof getTime === "function") return (moment as Date).getTime();
  const forms = "a Date, a Temporal.Instant or a Temporal.ZonedDateTime";
  throw new TypeError(`${name} needs a time zone: pass ${forms}, not ${shown(moment)}`);
}

function shown(value: unknown): string {
  return String(value).slice(0, 100);
}
