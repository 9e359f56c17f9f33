// The variables that a function takes from its surroundings, in text as each runtime may show it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { runInThisContext } from "node:vm";
import { freeVariables } from "../src/syntax.js";

const CASES: [source: string, free: string][] = [
  ["(c, { a: b, d = e }, ...f) => [c, b, d, f, a]", "e a"],
  ["x => y => x + y + z", "z"],
  ["({ async *run(c) { yield c.a?.b ?? { k: v, w }; } }).run", "v w"],
  ["() => { const { [k]: a, b = d } = e, f = a; return b + f; }", "k d e"],
  ["() => { { let a; } return a; }", "a"],
  ["() => { for (const a of b) a; return [of, a]; }", "b of a"],
  ["() => [(a) => a, a(), ...b]", "a b"],
  ["() => { try { f(); } catch (e) { e; } function f() {} class G {} new G(); }", ""],
  ["(x) => x ? a : b", "a b"],
  ["() => { /* a */ return 'b' + \"c\" + /[/'d]/.source + e; // f\n }", "e"],
  ["(x) => x / a / b", "a b"],
  ["() => `a ${b + `{ ${c} '`} d` + e", "b c e"],
  ["class A extends Map { #c = d; e() { return this.#c + A; } }", "Map d"],
];

for (const [source, free] of CASES) {
  test(`${JSON.stringify(source)} uses "${free}"`, () => {
    const target = runInThisContext(`(${source})`) as object;
    assert.equal([...freeVariables(target)].join(" "), free);
  });
}
