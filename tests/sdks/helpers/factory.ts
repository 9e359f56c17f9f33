// A method that gets its helper from another file.

export function using(given: (x: any) => unknown) {
  return (_: unknown, x: unknown) => ["from a factory", given(x)];
}
