"""`parti items`, and the files that it reads."""

import asyncio
import json
from collections.abc import AsyncIterator
from itertools import permutations, product
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from parti import ItemSpec, Worker
from parti.testing import FakeSidecar
from parti_cli.main import root
from parti_cli.params.item_files import read_items


@pytest.fixture
async def fake() -> AsyncIterator[FakeSidecar]:
    async with FakeSidecar(partitions=4) as made:
        yield made


async def run(fake: FakeSidecar, line: str, stdin: str | bytes | None = None) -> Result:
    arguments = [*line.split(), "--addr", fake.address]
    return await asyncio.to_thread(CliRunner().invoke, root, arguments, input=stdin)


@pytest.mark.parametrize(
    "text",
    [
        'name,weight\n"Müller, Inc.",1200\n007,\n',
        "\nWeight ; NAME ;\n1200;Müller, Inc.;\n;;\n1;007",
        "# tenants\n#\n\nname;weight\nMüller, Inc.;1200\n007",
        ";;\n;name;weight\n;Müller, Inc.;1200\n;007;",
        "# name, weight\nname;weight\nMüller, Inc.;1200\n007",
        ',name,weight\n0,"Müller, Inc.",1200.0\n1,007,1.0',
        "| name | weight |\n| Müller, Inc. | 1200 |\n| 007 | |",
        "name\tweight\nMüller, Inc.\t1200\n007\t1\n007\t1",
        '[{"Name": "Müller, Inc.", "weight": 1200},\n "007"]',
        '{"name": "Müller, Inc.", "weight": 1200}\n\n{"name": "007", "data": null}',
        "- name: Müller, Inc.\n  weight: 1200\n- 007",
        "#tenants\n---\n- {name: 'Müller, Inc.', weight: 1200}\n---\n- name: 007\n  weight:\n",
        "tenants: # all\n  - Name: Müller, Inc.\n    weight: 1200\n  - 007 # Bond",
        "tenants:\n- <<: {weight: 1200, name: x}\n  name: Müller, Inc.\n- '007'",
    ],
)
def test_all_file_formats_give_the_same_items(text: str) -> None:
    assert read_items(text) == [ItemSpec("Müller, Inc.", 1200), ItemSpec("007")]


def test_yaml_keeps_text_that_looks_like_another_type() -> None:
    text = "- NO\n- 1.10\n- name: 12:30\n  data: {land: NO, zip: 0123, day: 2026-01-02, n: [1e3]}"
    data = {"land": "NO", "zip": "0123", "day": "2026-01-02", "n": [1000.0]}
    assert read_items(text) == [ItemSpec("NO"), ItemSpec("1.10"), ItemSpec("12:30", 1, data)]


def test_names_with_punctuation_are_kept() -> None:
    names = ["-5", "1. FC Basel", "Re: hello", "db:5432", "a = b", "a<b>", "*.example"]
    assert [item.name for item in read_items("\n".join([*names, '"- x"']))] == [*names, "- x"]


def test_a_header_below_a_comment_is_no_item() -> None:
    assert read_items("# tenants\nname\na\n") == [ItemSpec("a")]


def test_one_object_may_take_several_lines() -> None:
    """PowerShell writes a one-element list this way."""
    assert read_items('{\n  "Name": "a",\n  "Weight": 2\n}\n') == [ItemSpec("a", 2)]


def test_a_name_may_hold_the_word_name() -> None:
    assert read_items("name server\ndata") == [ItemSpec("name server"), ItemSpec("data")]


@pytest.mark.parametrize("top", ["", "name\n", "# tenants\nname\n", "# id, name\n"])
def test_one_column_of_a_spreadsheet(top: str) -> None:
    found = read_items(top + '"Hotel ""Post"""\n""\n"27"", black"\n')
    assert found == [ItemSpec('Hotel "Post"'), ItemSpec('27", black')]


@pytest.mark.parametrize("separator", ",;\t|")
def test_a_spreadsheet_gives_its_items_or_names_its_row_of_sums(separator: str) -> None:
    tops = [[], [["Tenants"]], [["Tenants, 2026", ""], []], [["a"], ["# id", "name", "weight"]]]
    items = [ItemSpec("<main>", 1200), ItemSpec("Müller, Inc.", 6), ItemSpec("sum")]
    hints, ends, sums = ["", f"sep={separator}\n"], ["\n", "\r\n"], ["", "1206", "1207"]
    for top, hint, end, total, order in product(tops, hints, ends, sums, [1, -1]):
        rows = [["Name", "Weight"], ['"<main>"', "1200"], ['"Müller, Inc."', "6"], ["sum", ""]]
        rows += [["TOTAL", total]] if total else []
        text = hint + end.join(map(separator.join, [*top, *(row[::order] for row in rows)]))
        if total:
            with pytest.raises(ValueError, match=f"line {text.count('\n') + 1}: 'TOTAL' seems"):
                read_items(text)
        else:
            assert read_items(text) == items, text


def test_a_list_without_a_header_loses_no_line() -> None:
    lines = {"Tenants": "Tenants", '"<main>"': "<main>", "total": "total", "# id,name,weight": ""}
    for chosen in permutations(lines, 3):
        found = [item.name for item in read_items("\n".join(chosen))]
        assert found == [lines[each] for each in chosen if lines[each]]


def test_a_name_on_each_line() -> None:
    found = read_items('# tenants\n a b \n\n"c, d"\n#general\n', weight=3)
    assert found == [ItemSpec("a b", 3), ItemSpec("c, d", 3), ItemSpec("#general", 3)]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("a\nb,5", "line 2 seems to have columns"),
        ("name,wieght\na,5", "line 2: 'wieght' is not one of"),
        ("name,name\na,b", "twice"),
        ("name,weight\na,1,5", "line 2 has more columns"),
        ("name;weight\na;1,000", "without separators, not '1,000'"),
        ("name;weight\na;1.000", "without separators"),
        ("a,2\nname,weight\nz,3", "line 1 seems to be a row above the header"),
        ("acme\nname\nglobex", "line 2 seems to be a header"),
        ("<html>\n<title>502, name</title>", "line 1 seems to be HTML"),
        ("<pre>\nname,weight\na,2", "line 1 seems to be HTML"),
        ("```csv\nname,weight\na,2\n```", "line 1 seems to be HTML, XML or Markdown"),
        ("acme\n  <?xml?>", "line 2 seems to be HTML"),
        ('name,weight\n"<a>",2\n<html>', "line 3 seems to be HTML"),
        ("name,weight\na,1200\nb,6\nTotal,1206\n,", "line 4: 'Total' seems to be a row of sums"),
        ('#TYPE Tenant\n"Name"\n"a"', "line 2 seems to be a header"),
        ("a\n'b'", "line 2 has quotes"),
        ("name;weight\na;1,5", "whole number"),
        ("name,weight\na,0", "line 2: the weight of 'a'"),
        ("name,weight\n,2", "the name is missing"),
        ("name,weight\na,1\na,2", "line 3: 'a' is listed before"),
        ("name,data\na,{", "line 2: the data is not JSON"),
        ('name\n"a\nb', "unexpected end"),
        ("# tenants\nname,weight\na,0", "line 3: the weight of 'a'"),
        ("NAME  WEIGHT  PARTITION  OWNER  DATA\na     1       3          m1     -", "laid out"),
        ("name weight\na 2", "line 1 begins a table that is laid out"),
        ("\nName\n----\na", "line 2 begins a table that is laid out"),
        ("Id Name\n-- ----\n 1 a", "laid out"),
        ('{"name": "a", "name": "b"}', "line 1: 'name' is given twice"),
        ('[{"name": "a", "Name": "b"}]', "entry 1: 'name' is given twice"),
        ('name;data\na;{"x": 1, "x": 2}', "line 2: the data: 'x' is given twice"),
        ("a:\n  - x\nb:\n  - y", "line 1 begins YAML that is not a list"),
        ("acme:\n  weight: 2", "not a list"),
        ("---\nacme\nglobex", "not a list"),
        ("- name: a\n  name: b", "line 2: 'name' is given twice"),
        ("- name: a\n  wieght: 2", "line 1: 'wieght' is not one of"),
        ("- a\n- [b, c]", "line 2: expected a single value"),
        ("- a\n-\n", "line 2: "),
        ("- a\nb", "invalid YAML"),
        ("- name: a\n  data: !!python/name:os.getpid", "invalid YAML"),
        ("[[]]", r"entry 1: \[\] is not a name"),
    ],
)
def test_ambiguous_input_is_refused_with_its_position(text: str, words: str) -> None:
    with pytest.raises(ValueError, match=words):
        read_items(text)


@pytest.mark.slow
async def test_add_list_explain_remove(fake: FakeSidecar, tmp_path: Path) -> None:
    path = tmp_path / "tenants.txt"
    path.write_bytes("".join(f"é{number}\r\n" for number in range(1_100)).encode("utf-8-sig"))
    assert (await run(fake, f"items add t -f {path}")).stdout == "1100 added, 0 replaced\n"
    added = await run(fake, 'items add t é1 acme --weight 5 --data {"a":1} -o json')
    assert json.loads(added.stdout) == {"added": 1, "replaced": 1}
    assert (await run(fake, "items list")).stdout.split()[3:] == ["t", "1101", "1109"]
    explained = json.loads((await run(fake, "items explain t acme -o json")).stdout)
    assert (explained["weight"], explained["data"], explained["declared"]) == (5, {"a": 1}, False)
    assert explained["partition"] == fake.partition_of("acme")
    listed = (await run(fake, "items list t -o json")).stdout
    await run(fake, "items add copy -f -", listed)
    assert (await run(fake, "items list copy -o json")).stdout == listed
    assert (await run(fake, "items remove t x -f -", listed)).stdout == "1101 removed, 1 absent\n"


async def test_the_list_is_right_in_the_middle_of_a_split(fake: FakeSidecar) -> None:
    await run(fake, "items add t -f -", "\n".join(map(str, range(50))))
    async with Worker(print, fake.address):
        await fake.wait_started()
        await fake.split(12, only=[1])
        listed = await run(fake, "items list t --owner fake-0 -o json")
    rows = list(map(json.loads, listed.stdout.splitlines()))
    assert all(row["partition"] == fake.partition_of(row["name"]) for row in rows)
    assert {row["partition"] for row in rows} == {0, 1, 2, 3, 5, 9}


async def test_failures_name_their_cause(fake: FakeSidecar, tmp_path: Path) -> None:
    await run(fake, "kv put parti/declared-items/t/eu -", b"")
    for line, stdin, code, words in (
        ("add t", b"", 2, "at least one"),
        ("add a/b x", b"", 2, "not a valid item set name"),
        ("add t x --data {", b"", 2, "--data is not JSON"),
        (f"add t x --data {'[' * 201}{']' * 201}", b"", 2, "limit is 200 levels"),
        (f"add t -f {tmp_path}", b"", 2, "cannot read"),
        ("add t -f -", b"a\nM\xfcller", 2, "is not in UTF-8"),
        ("add t -f -", b"PK\x03\x04\x9c", 2, "as CSV"),
        ("add t x eu", b"", 1, "spec.items"),
        ("remove t x", b"", 1, "no such item"),
        ("explain t x", b"", 1, "no such item"),
        ("list t --owner m9", b"", 1, "no member m9"),
    ):
        result = await run(fake, f"items {line}", stdin)
        assert result.exit_code == code, result.output
        assert words in result.stderr
    assert fake.store.revision == 1


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("name,\na,5\nb,6", "column 2 has no title and is left out\n"),
        (",name\neu,a\nus,b", "column 1 has no title and is left out\n"),
        (",name,\n0,a,\n1,b,", ""),
        ("x\nname,weight\na\nb", "the header is in line 2, and the text above it is left out\n"),
        ("sep=,\nname,weight\na\nb", ""),
        ("name,weight\nTotal,2\na,2", ""),
        ("a\ntotal", ""),
        ("name,weight\na,2\nTotal,3", ""),
        ('["a", {"name": "b", "name": "b", "Name": "b", "data": {"x": 1, "X": 2}}]', ""),
    ],
)
async def test_a_likely_mistake_gives_a_warning(fake: FakeSidecar, text: str, warning: str) -> None:
    result = await run(fake, "items add t -f -", text)
    assert (result.stdout, result.stderr) == ("2 added, 0 replaced\n", warning)


async def test_every_file_is_read_before_anything_is_written(
    fake: FakeSidecar, tmp_path: Path
) -> None:
    path = tmp_path / "first.csv"
    line = f"t -f {path} -f -"
    assert (await run(fake, f"items add t -f - -f {path}", "b\nc")).exit_code == 2
    path.write_text("name,weight\na,2\nb,2")
    assert (await run(fake, f"items add {line}", "b\nc")).stdout == "3 added, 0 replaced\n"
    assert json.loads((await run(fake, "items explain t b -o json")).stdout)["weight"] == 1
    assert (await run(fake, f"items remove {line}", "c")).stdout == "3 removed, 0 absent\n"
