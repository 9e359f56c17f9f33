"""Build HTML from untrusted names and keys. `tag` escapes every value that is not `Html`."""

from collections.abc import Iterable, Sequence

from parti_common.text.escapes import visible


class Html(str):
    """Markup that is already escaped."""

    __slots__ = ()


def escape(text: str) -> str:
    """Escape text for use in an element or a quoted attribute, with control characters visible."""
    import html  # noqa: PLC0415 - costs 0.5 MB, and the page is rarely opened

    return html.escape(visible(text))


def tag(name: str, *children: object, **attributes: str) -> Html:
    """Render an element. Empty attributes are omitted, and `class_` stands for `class`."""
    rendered = "".join(
        f' {key.rstrip("_")}="{escape(each)}"' for key, each in attributes.items() if each
    )
    inside = "".join(each if isinstance(each, Html) else escape(str(each)) for each in children)
    return Html(f"<{name}{rendered}>{inside}</{name}>")


def table(columns: dict[str, str], rows: Sequence[Sequence[object]], empty: str) -> Html:
    """Render a table whose `columns` map titles to CSS classes, or `empty` if it has no rows."""

    def line(name: str, cells: Iterable[object]) -> Html:
        pairs = zip(cells, columns.values(), strict=True)
        return tag("tr", *(tag(name, cell, class_=kind) for cell, kind in pairs))

    if not rows:
        return tag("p", empty, class_="dim")
    body = tag("tbody", *(line("td", row) for row in rows))
    return tag("table", tag("thead", line("th", columns)), body)


def span_text(ms: int) -> str:
    """Format a duration in its largest unit, such as `3 min`."""
    seconds, units = ms // 1000, (("d", 86_400), ("h", 3_600), ("min", 60))
    return next((f"{seconds // of} {unit}" for unit, of in units if seconds >= of), f"{seconds} s")
