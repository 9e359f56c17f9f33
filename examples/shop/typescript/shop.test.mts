import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { EntityError, remote } from "parti";
import { Sandbox } from "parti/testing";
import { Article, Customer } from "./shop.mjs";

type Call = { call: string; key: string; args?: unknown[]; id?: string; expect: object };
type Step = Call | { advance: number } | { restart: true };

const scenarios: Record<string, Step[]> = JSON.parse(readFileSync("../scenarios.json", "utf8"));

async function outcome(sandbox: Sandbox, { call, key, args = [], id }: Call): Promise<object> {
  const [kind, method] = call.split(".");
  const methods = remote<Record<string, (...args: unknown[]) => unknown>>(kind);
  try {
    return { ok: await sandbox.entity(methods, key, { id })[method](...args) };
  } catch (error) {
    if (error instanceof EntityError) return { error: error.code, args: error.args };
    throw error;
  }
}

for (const [name, steps] of Object.entries(scenarios)) {
  test(name, async () => {
    const sandbox = new Sandbox(Article, Customer);
    for (const step of steps) {
      if ("restart" in step) sandbox.restart(Article, Customer);
      else if ("advance" in step) await sandbox.advance(step.advance * 1000);
      else assert.deepEqual(await outcome(sandbox, step), step.expect, JSON.stringify(step));
    }
  });
}
