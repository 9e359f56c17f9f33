"""Reads the accounts for the manual's recipe "Import" from a CSV file.

It checks the whole file, and names each line that is wrong. It finds the columns by their titles,
and accepts the separators, blank lines and decimal commas of spreadsheets. It refuses what it would
have to guess, such as `01/02/2030` or `1,234`.
"""

import csv
import io
import re
import sys
from datetime import date
from decimal import Decimal
from pathlib import Path

TITLES = ("key", "email", "owed", "due")
KEY_BYTES_MAX = 1024

Values = tuple[str, Decimal, date]


def read_text(path: str, encoding: str = "utf-8-sig") -> str:
    """Return the text of a file, or exit if it has another encoding."""
    data = Path(path).read_bytes()
    try:
        return data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        sys.exit(f"line {line} is not UTF-8: give the encoding after the file, such as cp1252")


def read_rows(text: str) -> tuple[list[str], list[tuple[int, list[str]]]]:
    """Return the titles, and each later row with the number of its line."""
    for separator in ",;\t|":
        file = io.StringIO(text, newline="")
        reader = csv.reader(file, delimiter=separator, skipinitialspace=True, strict=True)
        titles: list[str] = []
        rows: list[tuple[int, list[str]]] = []
        line = 1
        try:
            for row in reader:
                names = [cell.strip().lower() for cell in row]
                if titles:
                    rows.append((line, [cell.strip() for cell in row]))
                elif all(names.count(title) == 1 for title in TITLES):
                    titles = names
                line = reader.line_num + 1
        except csv.Error as error:
            if titles:  # otherwise the file may have another separator
                sys.exit(f"line {line}: a quote is not closed at the end of its value ({error})")
        if titles:
            return titles, rows
    sys.exit(f"no line has each of the titles {', '.join(TITLES)} once, or a quote is not closed")


def parse(titles: list[str], row: list[str]) -> tuple[str, Values]:
    """Return the key and the values of a row. Raises ValueError if one of them is wrong."""
    cells = dict(zip(titles, row, strict=False))
    if cells.get("") or any(row[len(titles) :]):
        raise ValueError("a value has no title: is a separator within a value not in quotes?")
    key, email, owed, due = (cells.get(title, "") for title in TITLES)
    if not key or not re.fullmatch(r"\S+@\S+", email):
        raise ValueError(f"the key {key!r} or the email {email!r} is missing or wrong")
    if len(key.encode()) > KEY_BYTES_MAX or "\0" in key:
        raise ValueError(f"the key {key[:40]!r} has more than 1,024 bytes, or a NUL character")
    if not re.fullmatch(r"-?\d+([.,]\d\d?)?", owed):
        raise ValueError(f"owed is {owed!r}: write it as in 1234.50")
    if not re.fullmatch(r"\d{4}-\d\d-\d\d", due):
        raise ValueError(f"due is {due!r}: write it as in 2030-01-31")
    return key, (email, Decimal(owed.replace(",", ".")), date.fromisoformat(due))


def read_accounts(text: str) -> dict[str, Values]:
    """Return the accounts by their keys, or exit with a list of all wrong lines."""
    titles, rows = read_rows(text)
    accounts: dict[str, Values] = {}
    problems = []
    for line, row in ((line, row) for line, row in rows if any(row)):
        try:
            key, values = parse(titles, row)
        except ValueError as error:
            problems.append(f"line {line}: {error}")
            continue
        if accounts.setdefault(key, values) != values:
            problems.append(f"line {line}: an earlier line has other values for {key!r}")
    if problems:
        sys.exit("\n".join([*problems, "Nothing was imported."]))
    return accounts
