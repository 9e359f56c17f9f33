"""Read `spec.commonMetadata`, the labels and annotations of all children. Pure."""

from parti_operator import names
from parti_operator.spec.reading import Section
from parti_operator.spec.values import CommonMetadata

_FIELD = "commonMetadata"
# A chart's usual labels include these, so they are ignored instead of rejected.
_STANDARD = (names.NAME_LABEL, names.INSTANCE_LABEL, names.COMPONENT_LABEL, names.MANAGED_BY_LABEL)


def read_common_metadata(spec: Section) -> CommonMetadata:
    """Return the labels and annotations, without the labels that the operator sets itself."""
    if not spec.has(_FIELD):
        return CommonMetadata()
    given = spec.section(_FIELD)
    labels, annotations = given.texts("labels"), given.texts("annotations")
    for field, values in (("labels", labels), ("annotations", annotations)):
        if reserved := [key for key in values if key.startswith(f"{names.GROUP}/")]:
            raise given.refusal(field, f"the key {reserved[0]} is reserved for the operator")
    kept = {key: text for key, text in labels.items() if key not in _STANDARD}
    return CommonMetadata(kept, annotations)
