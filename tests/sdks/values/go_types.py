"""Generates random Go types with one value each, as the source of `generated/main.go`'s cases."""

import random
from dataclasses import dataclass, field
from typing import Final

DEPTH_MAX: Final = 3

# Each leaf is a type with values that must arrive.
KEPT: Final = {
    "bool": ("true", "false"),
    "int8": ("-128", "0"),
    "int64": ("math.MinInt64", "1<<53 + 1", "0"),
    "uint64": ("math.MaxUint64",),
    "float32": ("0.1", "1e18", "math.MaxFloat32"),
    "float64": ("0.1", "5e-324", "1.2345678901234567e18", "1e21", "0"),
    "string": ('""', '"é<\\x00\\u2028🍎"', '"null"'),
    "[]byte": ("nil", "[]byte{}", "[]byte{0, 255}"),
    "time.Duration": ("time.Hour",),
    "time.Time": ("time.Time{}", "time.Unix(5, 7).UTC()", "now", "now.In(india)"),
    "*big.Int": ("nil", "new(big.Int).Lsh(big.NewInt(3), 99)"),
    "netip.Addr": ("netip.IPv6Loopback()",),
    "Cents": ("Cents{5}",),
    "Visit": ("Visit{Time: now}",),
    "any": ("nil", "1.5", '"a"', 'map[string]any{"a": []any{true, nil}}'),
}
# Each of these may be refused. A result keeps only the JSON of those marked False.
LOSSY: Final = (
    ("Visit", 'Visit{now, "ann"}', True),
    ("Token", '"t-17"', True),
    ("Seconds", "Seconds{now}", True),
    ("Lower", '"Ann"', True),
    ("*big.Float", "third", True),
    ("float64", "math.NaN()", True),
    ("string", '"\\xff"', True),
    ("**int", "new(*int)", True),
    ("map[Lower]int", 'map[Lower]int{"A": 1}', True),
    ("time.Time", "now.AddDate(9000, 0, 0)", True),
    ("Colour", "1", False),
    ("time.Time", "now.In(berlin)", False),
    ("any", "now", False),
    ("any", "[]byte{1}", False),
    ("any", "Cents{1}", False),
)


@dataclass
class _Case:
    """Builds one type and its value."""

    chance: random.Random
    prefix: str
    risk: float
    declarations: list[str] = field(default_factory=list)
    suspects: list[str] = field(default_factory=list)  # the fields that may be refused
    as_result: bool = True
    fields: int = 0

    def struct(self, depth: int) -> tuple[str, str]:
        """Return the name of a new struct type and a value of it."""
        lines, values = [], []
        for _ in range(self.chance.randint(1, 4)):
            self.fields += 1
            name = f"F{self.fields}x"
            if depth < DEPTH_MAX and self.chance.random() < 0.15:
                embedded, value = self.struct(depth + 1)
                lines.append(embedded)
            else:
                kind, value = self._value(name, depth)
                tag = self.chance.choice(["", name.lower(), ",omitempty", ",omitzero"])
                lines.append(f'{name} {kind} `json:"{tag}"`')
            values.append(value)
        name = f"{self.prefix}n{len(self.declarations)}"
        self.declarations.append(f"type {name} struct {{ {'; '.join(lines)} }}")
        return name, f"{name}{{{', '.join(values)}}}"

    def _value(self, name: str, depth: int) -> tuple[str, str]:
        if depth == DEPTH_MAX or self.chance.random() < 0.4:
            return self._leaf(name)
        if self.chance.random() < 0.3:
            kind, value = self.struct(depth + 1)
            return self.chance.choice([(kind, value), (f"*{kind}", f"&{value}")])
        kind, value = self._value(name, depth + 1)
        container, content = self.chance.choice(
            [
                (f"[]{kind}", f"{value}, {value}"),
                (f"[]{kind}", ""),
                (f"[1]{kind}", value),
                (f"map[string]{kind}", f'"": {value}, "a.b": {value}'),
                (f"map[int8]{kind}", f"-1: {value}"),
                (f"map[string]{kind}", ""),
            ]
        )
        return container, f"{container}{{{content}}}"

    def _leaf(self, name: str) -> tuple[str, str]:
        if self.chance.random() < self.risk:
            kind, value, as_result = self.chance.choice(LOSSY)
            self.suspects.append(name)
            self.as_result &= as_result
            return kind, value
        kind = self.chance.choice(list(KEPT))
        return kind, self.chance.choice(KEPT[kind])


def source(seed: int, count: int) -> str:
    """Return a Go file whose function `tryAll` tries `count` types. Half have no lossy leaf."""
    chance, declarations, calls = random.Random(seed), [], []
    for number in range(count):
        case = _Case(chance, f"T{number}", risk=number % 2 * 0.25)
        _, value = case.struct(0)
        suspects = "".join(f', "{name}"' for name in case.suspects)
        declarations += case.declarations
        calls.append(f"try({value}, {str(case.as_result).lower()}{suspects})")
    lines = [
        'package main\nimport ("math"; "math/big"; "net/netip"; "time")',
        "var _, _, _, _ = math.Pi, big.Exact, netip.Addr{}, time.UTC",
        *declarations,
        "func tryAll() {",
        *calls,
        "}\n",
    ]
    return "\n".join(lines)
