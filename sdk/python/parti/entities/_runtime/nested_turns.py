"""Decides whether a worker refuses a turn that a shared method calls.

The SDKs refuse such a call themselves, so it comes from a server without an SDK, or from code of
0.14. While that code is being replaced, a run of a shared method must get all of its turns or none:
a refusal after the first would cut a transfer in half. So the host decides when a run begins, by
the id from which the application derives those of its calls.
"""

import hashlib
import os
import re
from typing import Final

from parti.entities._model.activity import SharedCall
from parti.entities._model.wire import Call, pack

_REFUSED: Final = "~shared-"
_ACCEPTED: Final = re.compile(r"[0-9a-f]{32}-\d+").fullmatch


def id_for_calls(shared: SharedCall, *, shared_calls_only: bool) -> bytes:
    """Return the `id` of a host's job. While turns are accepted, a repeat gets the same."""
    call = shared.call
    if shared_calls_only:
        return (_REFUSED + os.urandom(12).hex()).encode()
    origin = os.urandom(16) if call.id == "" else pack((call.call, shared.key, str(call.id)))
    return hashlib.blake2b(origin, digest_size=16).hexdigest().encode()


def is_refused(call: Call, *, msgpack: bool, shared_calls_only: bool) -> bool:
    """Return whether to refuse a turn that has a depth.

    MessagePack comes from a Python worker of 0.14, which may be replaced long after its sidecar.
    """
    name = str(call.id)
    return name.startswith(_REFUSED) or (shared_calls_only and not (msgpack or _ACCEPTED(name)))
