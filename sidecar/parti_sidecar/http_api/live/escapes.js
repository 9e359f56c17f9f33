// Shows unprintable characters as the escapes that `parti` prints (parti_common/text/escapes.py).
const UNPRINTABLE = /(?! )[\p{C}\p{Z}]/gu;
const NAMED = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

const hex = (code, digits) => code.toString(16).padStart(digits, "0");

export function visible(text) {
  return text.replace(UNPRINTABLE, (character) => {
    const code = character.codePointAt(0);
    if (code <= 0xff) return NAMED[character] ?? `\\x${hex(code, 2)}`;
    return code <= 0xffff ? `\\u${hex(code, 4)}` : `\\U${hex(code, 8)}`;
  });
}

// Returns an equal JSON document in which unprintable characters are JSON escapes.
export function visibleJson(text) {
  const escaped = (character) => character.replace(/[^]/g, (unit) => `\\u${hex(unit.charCodeAt(0), 4)}`);
  return text.replace(UNPRINTABLE, (character) => (character === "\n" ? character : escaped(character)));
}
