"""The partitioning of a stream, as stored in its metadata and checked against its configuration."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from parti._arguments import bounded
from parti.feeds import SourceError
from parti.feeds._hashes import canonical_name, hash_named
from parti.nats._subjects import PARTITION, Template, token_of

PARTITIONS_MAX: Final = 65_536
_SERVER_HASH: Final = "fnv1a"


def hash_in_subjects(name: str) -> Callable[[bytes], int]:
    """Return the named hash function. The server's own hash applies to the key's subject token."""
    plain = hash_named(name)
    return (lambda key: plain(token_of(key).encode())) if name == _SERVER_HASH else plain


class Layout:
    def __init__(self, subject: str, partitions: int, key_hash: str | None = None) -> None:
        self.template = Template(subject)
        self.partitions = bounded(partitions, "number of partitions", 1, PARTITIONS_MAX)
        by_default = _SERVER_HASH if self.template.transformed else "xxh3"
        self.key_hash = canonical_name(key_hash or by_default)
        self.hash_of = (hash_named if self.template.is_literal else hash_in_subjects)(self.key_hash)
        if self.template.transformed and self.key_hash != _SERVER_HASH:
            raise ValueError(
                f"the server hashes by {_SERVER_HASH}: for {self.key_hash} publishers have to "
                "choose the partition, with {partition} in the subject"
            )

    def __str__(self) -> str:
        return f"{self.template.text} in {self.partitions} partitions by {self.key_hash}"

    def agrees_with(self, other: Layout) -> bool:
        """Return whether two layouts differ at most in the encoding of keys."""
        same_hash = (self.partitions, self.key_hash) == (other.partitions, other.key_hash)
        return same_hash and self.template.has_subjects_of(other.template)

    def reads(self, subject: str) -> bool:
        """Return whether a stored subject is in the partition of its key, or of any without one."""
        if (found := self.template.partition_in(subject)) is None:
            return False
        key = self.template.key_in(subject)
        return not key or found == str(self.hash_of(key) % self.partitions)

    def metadata(self) -> dict[str, str]:
        return {
            "parti.subject": self.template.text,
            "parti.partitions": str(self.partitions),
            "parti.hash": self.key_hash,
        }

    def is_applied(self, config: Mapping[str, Any]) -> bool:
        """Return whether the stream's subject transform, if one is needed, matches this layout."""
        if not self.template.transformed:
            return True
        transforms = [config.get("subject_transform")]
        for source in config.get("sources") or ():
            transforms += source.get("subject_transforms") or ()
        wanted = self.template.transform(self.partitions)
        return any(
            one.get("src") == wanted["src"] and _plain(one["dest"]) == _plain(wanted["dest"])
            for one in transforms
            if one
        )

    def check(self, config: Mapping[str, Any]) -> None:
        """Raise SourceError unless a stream with this configuration can be read with this
        layout.
        """
        name, stored = config["name"], stored_layout(config)
        if config["retention"] != "limits":
            raise SourceError(
                f"stream {name} has retention {config['retention']}, which needs acknowledgements: "
                "a feed needs retention by limits"
            )
        if stored is not None and not stored.agrees_with(self):
            raise SourceError(f"stream {name} has the layout {stored}, not {self}: use its layout")
        if not self.is_applied(config):
            raise SourceError(
                f"the subject transform of stream {name} does not produce {self}: restore it, "
                "with `parti nats prepare` if a publisher's declaration of the stream removed it"
            )


def static_layout(subject: str, partitions: int, key_hash: str | None = None) -> Layout:
    """Return a layout whose publishers choose the partition, or raise ValueError."""
    if Template(subject).transformed:
        raise ValueError(f"{subject!r} needs {PARTITION}, which only a prepared stream could add")
    return Layout(subject, partitions, key_hash)


def stored_layout(config: Mapping[str, Any]) -> Layout | None:
    """Return the layout that `prepare` stored in the stream's metadata, or None."""
    stored = config.get("metadata") or {}
    if "parti.subject" not in stored:
        return None
    try:
        return Layout(
            stored["parti.subject"], int(stored["parti.partitions"]), stored["parti.hash"]
        )
    except (KeyError, ValueError) as error:
        raise SourceError(f"the metadata of stream {config['name']} is wrong: {error}") from None


def _plain(destination: str) -> str:
    """Normalize a transform's destination: the server accepts spaces and capitalized functions."""
    spaceless = destination.replace(" ", "")
    return spaceless.replace("{{Partition", "{{partition").replace("{{Wildcard", "{{wildcard")
