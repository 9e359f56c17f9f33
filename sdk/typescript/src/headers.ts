/** The headers of messages and calls. */

import { escape } from "./transport.js";

export type Headers = Readonly<Record<string, string>>;

/** Returns the HTTP headers that carry the headers of a message or call. */
export function httpHeaders(headers: Headers = {}): Record<string, string> {
  return Object.fromEntries(
    Object.entries(headers).map(([name, value]) => {
      // `encodeURIComponent` keeps parentheses, which a header's name cannot have.
      const escaped = escape(name, "a header").replaceAll("(", "%28").replaceAll(")", "%29");
      return [`parti-h-${escaped}`, escape(value, `the header ${name}`)];
    }),
  );
}

/** Returns headers as a method gets them: HTTP turns the ASCII letters of names to lower case. */
export function normalized(headers: Headers = {}): Headers {
  const lower = (name: string) => name.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
  return Object.fromEntries(
    Object.entries(headers).map(([name, value]) => {
      if (typeof value === "string" && value.isWellFormed()) return [lower(name), value];
      throw new TypeError(`the header ${name} must be a string without lone surrogates`);
    }),
  );
}

/** Returns the headers of W3C Trace Context, which tells and nested calls pass on. */
export function traceHeaders(headers: Headers = {}): Headers {
  return normalized(Object.fromEntries(Object.entries(headers).filter(isTrace)));
}

/** Returns the headers without those of W3C Trace Context. */
export function withoutTrace(headers: Headers = {}): Headers {
  return Object.fromEntries(Object.entries(headers).filter((header) => !isTrace(header)));
}

function isTrace([name]: [string, string]): boolean {
  return /^(traceparent|tracestate|baggage)$/i.test(name);
}
