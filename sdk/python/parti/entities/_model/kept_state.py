"""Uses the decoded copy of a large state, so that a turn decodes only what it has changed."""

from collections.abc import Callable
from typing import Any, Final

from parti.entities._model import saved_fields
from parti.entities._model.values import copies, exact
from parti.entities._model.values.changed_items import decode_changes, raw_entries
from parti.entities._model.values.codec import Codec, Forms
from parti.entities._model.values.compare import Comparison
from parti.entities._model.values.conform import Conformer
from parti.entities._model.values.kept import KEPT, Holder
from parti.entities._model.values.ordinary_copies import OrdinaryFields
from parti.entities._model.values.rewriting import Earlier

Values = dict[str, Any]

_UNPACKED: Final = ""  # the key of a kept copy under which it has its `rewriting.Unpacked`


class KeptState:
    """Decides which states of one kind have a kept copy, and reads and updates that copy."""

    def __init__(
        self, name: str, codecs: dict[str, Codec], *, may_be_ordinary: bool, has_pure_models: bool
    ) -> None:
        self._name = name
        self._codecs = codecs
        self._may_be_ordinary = may_be_ordinary
        self._has_pure_models = has_pure_models

    def may_keep_copy(self, state: bytes) -> bool:
        """Return whether a state is large enough for a kept copy."""
        return len(state) >= copies.STATE_BYTES_MIN or (
            self._has_pure_models and len(state) >= copies.MODEL_BYTES_MIN
        )

    def keeps_whole_copy(self, state: bytes) -> bool:
        """Return whether the kept copy of a state has all fields, unlike an ordinary one's."""
        if len(state) < copies.STATE_BYTES_MIN:
            return self.may_keep_copy(state) and not saved_fields.may_have_exact(state)
        return not self._may_be_ordinary or saved_fields.may_have_exact(state)

    def whole_copy(self, holder: Holder) -> Values | None:
        """Return the kept copy of an entity's state, if it has all fields."""
        kept = KEPT.get(holder, holder.state) if self.may_keep_copy(holder.state) else None
        return None if type(kept) is OrdinaryFields else kept

    def copied(self, kept: Values, state: bytes) -> Values:
        """Return new values from the whole copy of a state."""
        forms = saved_fields.split(state, self._name) if saved_fields.may_have_exact(state) else {}
        values = {}
        for name, codec in self._codecs.items():
            form = forms[name].exact if forms else b""
            without_hooks = not exact.runs_hooks(form) if form else codec.is_decoded_alike
            try:
                values[name] = copies.copied(kept[name], without_hooks=without_hooks)
            except copies.CannotCopyError:
                forms = forms or saved_fields.split(state, self._name)
                values[name] = restored(codec, forms[name])
        return values

    def changes(
        self,
        values: Values,
        state: bytes,
        holder: Holder,
        kept: Values,
        encode: Callable[..., Forms],
    ) -> bytes | None:
        """Encode values with the plain form `state`, decoding only what differs from `kept`.

        Every value is still compared with its decoded copy, because a change need not show in the
        bytes, as with a time zone. Returns None if the values need the full procedure.
        `encode` is that procedure for one field.
        """
        forms, decoded = saved_fields.split(holder.state, self._name), {}
        comparison = Comparison(of_kept=True)
        try:
            plains = raw_entries(state)
            for name, codec in self._codecs.items():
                old, plain = forms[name], bytes(plains[name])
                if plain == old.plain:
                    decoded[name] = kept[name]
                elif old.exact or codec.has_naming_forms:
                    earlier = earlier_field(name, old, kept)
                    forms[name] = encode(
                        name, values, Conformer(), old.plain, holder, earlier=earlier
                    )
                    decoded[name] = decoded_field(codec, forms[name], earlier)
                else:
                    forms[name] = Forms(plain)
                    decoded[name] = decode_changes(codec, plain, old.plain, kept[name])
            ours = [values[name] for name in decoded]
            if not comparison.same(ours, [*decoded.values()]) or comparison.aliased:
                return None
        except Exception:  # noqa: BLE001 - the full procedure reports it
            return None
        state = saved_fields.joined({name: forms[name] for name in decoded})
        if self.keeps_whole_copy(state):
            replace_copy(holder, state, decoded, kept)
        return state


def restored(codec: Codec, forms: Forms) -> Any:
    """Decode forms that this code has written, and that therefore lack its table of unions."""
    table = codec.unions.table
    return codec.restore(forms._replace(members=table) if table else forms)


def decoded_field(codec: Codec, forms: Forms, earlier: Earlier) -> Any:
    """Return the value of a field's verified forms, without decoding what is known."""
    if forms.exact in earlier.decoded:
        return earlier.decoded[forms.exact]
    if (forms.plain, forms.exact) == (earlier.plain, earlier.exact):
        return earlier.kept
    return restored(codec, forms)


def earlier_field(name: str, forms: Forms, kept: Values) -> Earlier:
    """Return a field as it was before the turn."""
    return Earlier(forms.plain, forms.exact, kept[name], kept.setdefault(_UNPACKED, {}))


def replace_copy(holder: Holder, state: bytes, decoded: Values, kept: Values) -> None:
    """Keep the decoded values of an entity's new state in place of `kept`."""
    KEPT.keep(
        holder, state, decoded | {_UNPACKED: kept[_UNPACKED]} if _UNPACKED in kept else decoded
    )
