/** Validation by any library that implements Standard Schema, such as zod or valibot. */

/** The part of a Standard Schema, version 1, that parti uses. */
export interface Schema<Output = unknown> {
  readonly "~standard": {
    readonly version: 1;
    readonly validate: (value: unknown) => unknown;
    readonly types?: { readonly output: Output } | undefined;
  };
}

interface Issue {
  message: string;
  path?: (PropertyKey | { key: PropertyKey })[];
}

interface Result {
  value?: unknown;
  issues?: Issue[];
  then?: Promise<unknown>["then"];
}

/** @internal Returns whether a value is a schema. In some libraries, a schema is a function. */
export function isSchema(value: unknown): value is Schema {
  return typeof (value as Partial<Schema> | undefined)?.["~standard"]?.validate === "function";
}

/** @internal Returns a schema's output for a value. Throws a TypeError that names a wrong field. */
export function validated(schema: Schema, value: unknown, name: string): unknown {
  const result = schema["~standard"].validate(value) as Result;
  if (result.then) {
    void result.then(undefined, () => undefined);
    throw new TypeError(`the schema of ${name} is asynchronous, or threw: check it in the method`);
  }
  if (!result.issues) return result.value;
  const [issue = { message: "it is invalid" }] = result.issues;
  const field = pathName(name, keysOf(issue));
  throw new TypeError(`${field} does not match its schema: ${issue.message}`);
}

/** @internal Returns the paths of all parts of a value that a schema refuses. */
export function issuePaths(schema: Schema, value: unknown): PropertyKey[][] {
  const result = schema["~standard"].validate(value) as Result;
  void result.then?.(undefined, () => undefined);
  return result.issues?.map(keysOf) ?? [];
}

function keysOf({ path = [] }: Issue): PropertyKey[] {
  return path.map((step) => (typeof step === "object" ? step.key : step));
}

/** @internal Returns the arguments as their schemas put them out. Throws if one is wrong. */
export function validatedArguments(
  schemas: readonly Schema[] | undefined,
  args: unknown[],
  name: string,
): unknown[] {
  if (!schemas) return args;
  if (args.length > schemas.length) {
    throw new TypeError(`${name} has ${args.length} items, the limit is ${schemas.length}`);
  }
  return schemas.map((schema, index) => validated(schema, args[index], `${name}[${index}]`));
}

/** @internal Returns a name such as `state.items[2].price`. */
export function pathName(root: string, path: readonly PropertyKey[]): string {
  return root + path.map((k) => (typeof k === "number" ? `[${k}]` : `.${String(k)}`)).join("");
}
