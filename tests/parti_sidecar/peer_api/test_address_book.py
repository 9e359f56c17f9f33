"""The most recently learned address of a member is used."""

from parti_shard.ids import MemberId
from parti_sidecar.peer_api.address_book import AddressBook

PEER = MemberId(7)


def make_book() -> tuple[AddressBook, dict[MemberId, str]]:
    table: dict[MemberId, str] = {}
    return AddressBook(lambda member: table.get(member, "")), table


def test_an_unknown_member_has_no_address() -> None:
    book, _ = make_book()
    assert book.address_of(PEER) == ""


def test_the_table_is_asked_about_members_never_seen() -> None:
    book, table = make_book()
    table[PEER] = "old:1"
    assert book.address_of(PEER) == "old:1"


def test_an_observed_address_overrides_the_table() -> None:
    book, table = make_book()
    table[PEER] = "old:1"
    book.see(PEER, "new:1")
    assert book.address_of(PEER) == "new:1"


def test_a_later_change_in_the_table_overrides_an_observed_address() -> None:
    """Two members that both move would otherwise call each other's old address for ever."""
    book, table = make_book()
    table[PEER] = "old:1"
    book.see(PEER, "old:1")
    table[PEER] = "new:1"
    assert book.address_of(PEER) == "new:1"


def test_an_observed_address_does_not_return_when_the_record_changes_back() -> None:
    """A peer that never dials this member would otherwise stay unreachable."""
    book, table = make_book()
    table[PEER] = "home:1"
    book.see(PEER, "away:1")
    table[PEER] = "away:1"
    assert book.address_of(PEER) == "away:1"
    table[PEER] = "home:1"
    assert book.address_of(PEER) == "home:1"


def test_a_removed_member_keeps_its_observed_address() -> None:
    book, table = make_book()
    table[PEER] = "old:1"
    book.see(PEER, "old:1")
    del table[PEER]
    assert book.address_of(PEER) == "old:1"


def test_a_member_that_left_is_forgotten() -> None:
    book, _ = make_book()
    book.see(PEER, "new:1")
    book.forget(PEER)
    assert book.address_of(PEER) == ""
