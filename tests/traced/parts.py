"""The tests that run under the tracers.

A tracer needs seconds of CPU to start, so few of these tests start Python processes.
"""

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class Part:
    tests: tuple[str, ...]  # below tests/
    libraries: tuple[str, ...]  # each must be the source of a span
    has_children: bool = False  # a process that a test has started must send a span


PROGRAMS: Final = ("postgres", "pgbouncer", "redis-server", "nats-server", "kafka", "java")
_WORKERS: Final = (
    *("callbacks", "client", "closing", "errors", "failing_items", "give_back", "items"),
    *("handler_isolation", "nested_sends", "reconnect", "split", "streaming", "task_groups"),
    *("testing", "warm", "worker", "worker_attachment", "worker_life", "worker_threads"),
)
_ENTITIES: Final = (
    *("calls", "database_health", "erasure", "errors", "fan_out", "generators", "inner_calls"),
    *("instances", "logs", "postgres", "postgres_pool", "reminders", "shared_tasks", "stores"),
    "tables",
)
_FEEDS: Final = ("brokers", "cancelled", "command", "database", "feeds", "stops", "strays")
_COMMANDS: Final = (
    *("backup", "change", "exit_codes", "items", "member", "messages", "plugin_wait", "show"),
    *("tls", "unknown_outcomes"),
)
_KV_COMMANDS: Final = (
    *("put_get_delete", "compare_and_set", "list_goes_through_all_pages", "watch_prints_changes"),
    "lock_runs_a_command_and_exits_with_its_code",
)
_PLUGIN_COMMANDS: Final = (
    *("status_shows_conditions_and_members", "a_command_of_parti_runs_through_a_forwarded_port"),
    "a_split_changes_the_spec",
)
_DEV: Final = "parti_cli/dev/test_cluster.py::test_dev_"
PARTS: Final = {
    "workers": Part(tuple(f"parti/test_{name}.py" for name in _WORKERS), ("grpc",)),
    "store": Part(("parti/_kv", "parti/_sync", "parti/test_testing_store.py"), ("grpc",)),
    "entities": Part(tuple(f"parti/entities/test_{name}.py" for name in _ENTITIES), ("asyncpg",)),
    "feeds": Part(tuple(f"feeds/test_{name}.py" for name in _FEEDS), ("redis", "kafka")),
    "commands": Part(
        (
            *(f"parti_cli/test_{name}.py" for name in _COMMANDS),
            *(f"parti_host/test_{name}.py" for name in ("conversion", "inspection", "repairs")),
            *(f"parti_cli/test_kv.py::test_{name}" for name in _KV_COMMANDS),
            *(f"parti_cli/test_plugin.py::test_{name}" for name in _PLUGIN_COMMANDS),
            "parti_cli/test_plugin.py::test_a_report_holds_the_available_files_and_names_the_missing_ones",
            "parti_cli/test_plugin_restore.py",
            "parti_cli/convert/test_input.py",
            "parti_cli/test_dev_commands.py",
            "parti/entities/test_export.py",
            "parti_cli/check_worker/test_mistakes.py::test_a_correct_worker_passes_every_check",
        ),
        ("grpc",),
    ),
    "processes": Part(
        (
            (
                "process/features/test_backup.py::"
                "test_an_entity_database_serves_the_restored_cluster_only_after_adopt"
            ),
            "process/membership/test_graceful.py::test_a_member_joins_under_load",
            (
                "parti_cli/test_lock_processes.py::"
                "test_a_child_that_ignores_sigterm_is_killed_before_the_release"
            ),
            "parti_cli/dev/test_cluster.py::test_add_and_remove",
            f"{_DEV}commands_manage_a_cluster_that_another_program_started",
            f"{_DEV}run_gives_a_program_its_sidecar_and_its_exit_code",
        ),
        ("grpc",),
        has_children=True,
    ),
}
NOT_TRACEABLE: Final = (
    # A tracer imports gRPC itself.
    "parti_cli/test_exit_codes.py::test_help_imports_neither_grpc_nor_rich",
)
