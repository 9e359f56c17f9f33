"""Read the `volumeMounts` of a container that the operator adds. Pure."""

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from parti_operator import names
from parti_operator.spec.reading import Section

_OWN_PATHS = (
    names.DATA_MOUNT,
    names.CONFIG_MOUNT,
    names.TLS_MOUNT,
    names.BACKUP_MOUNT,
    names.DATABASE_MOUNT,
)


def read_mounts(spec: Section, field: str) -> tuple[Mapping[str, Any], ...]:
    """Return `volumeMounts` of the section `field` of the spec. Raises InvalidSpecError."""
    mounts = spec.section(field).objects("volumeMounts")
    for mount in mounts:
        name, path = mount.text("name"), mount.text("mountPath")
        volumes = spec.section("template").section("spec").objects("volumes")
        if not any(volume.value.get("name") == name for volume in volumes):
            raise mount.refusal("name", f"{name} is not a volume of template.spec.volumes")
        if any(map(PurePosixPath(path).is_relative_to, _OWN_PATHS)):
            raise mount.refusal("mountPath", f"{path} is used by the operator: choose another")
    return tuple(mount.value for mount in mounts)
