"""The global flags of kubectl, which the plugin accepts before and after its verb."""

from collections.abc import Callable, Iterable
from functools import partial, wraps
from typing import Any

import click

from parti_cli.kube.kubectl import Kubectl
from parti_cli.params.paths import HomePath

__all__ = ["global_flags", "kubectl_options"]

_Command = Callable[..., None]
_GIVEN = "parti.kubectl_flags"  # the key of (flag, value) pairs in the context's `meta`
_SHOWN = {
    "--namespace": "Default: the context's namespace.",
    "--context": "Default: the current one.",
    "--kubeconfig": "Default: as kubectl finds it.",
}
_PATHS = ("--cache-dir", "--certificate-authority", "--client-certificate", "--client-key")
_PASSED_ON = (
    *("--as", "--as-group", "--as-uid", "--cluster", "--user", "--token"),
    *("--request-timeout", "--tls-server-name", *_PATHS),
)
_SWITCH = "--insecure-skip-tls-verify"


def global_flags(group: _Command) -> _Command:
    """Add the flags that precede the verb. After it, `--server` is an option of `feeds`."""
    return _with_flags(click.option("-s", "--server", **_settings("--server"))(group))


def kubectl_options(command: _Command) -> _Command:
    """Add the flags that choose a cluster; the command gets a `Kubectl` first."""

    @wraps(command)
    def run(**others: Any) -> None:
        command(_kubectl(click.get_current_context().meta.get(_GIVEN, [])), **others)

    return _with_flags(run)


def _with_flags(command: _Command) -> _Command:
    switch = {**_settings(_SWITCH), "is_flag": True, "multiple": False}
    command = click.option(_SWITCH, **switch)(command)
    for flag in _PASSED_ON:
        command = click.option(flag, **_settings(flag))(command)
    for flag, text in reversed(_SHOWN.items()):
        names = ("-n", flag) if flag == "--namespace" else (flag,)
        shown = {**_settings(flag), "hidden": False, "multiple": False, "default": "", "help": text}
        command = click.option(*names, **shown)(command)
    return command


def _settings(flag: str) -> dict[str, Any]:
    callback = partial(_record, flag)
    return {"multiple": True, "hidden": True, "expose_value": False, "callback": callback}


def _record(flag: str, ctx: click.Context, _option: click.Parameter, given: Any) -> None:
    values = given if isinstance(given, tuple) else ["true" if given is True else given]
    ctx.meta.setdefault(_GIVEN, []).extend((flag, value) for value in values if value)


def _kubectl(given: Iterable[tuple[str, str]]) -> Kubectl:
    """Return a `Kubectl` with these flags. As in kubectl, the last value of a flag counts."""
    home = HomePath(readable=False)
    flags = [
        (f, str(home(value)) if f in {*_PATHS, "--kubeconfig"} else value) for f, value in given
    ]
    namespace, context, kubeconfig = (dict(flags).get(flag, "") for flag in _SHOWN)
    others = tuple(f"{flag}={value}" for flag, value in flags if flag not in _SHOWN)
    return Kubectl(namespace, context, kubeconfig, others)
