// The test installs this file as a package.

export function traced(inner) {
  return function spanned(...given) {
    return Reflect.apply(inner, this, given);
  };
}
