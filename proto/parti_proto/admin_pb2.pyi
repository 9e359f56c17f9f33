from parti_proto import app_pb2 as _app_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Intent(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    INTENT_NONE: _ClassVar[Intent]
    INTENT_CORDON: _ClassVar[Intent]
    INTENT_DRAIN: _ClassVar[Intent]
    INTENT_REMOVE: _ClassVar[Intent]
INTENT_NONE: Intent
INTENT_CORDON: Intent
INTENT_DRAIN: Intent
INTENT_REMOVE: Intent

class Policy(_message.Message):
    __slots__ = ("strategy", "rebalance", "moves_in_flight_max", "partition_cooldown_ms", "coalesce_quiet_ms", "coalesce_max_ms", "voters_max", "voter_replace_after_ms", "move_deadline_ms", "load_aware", "move_patience_ms", "load_by")
    STRATEGY_FIELD_NUMBER: _ClassVar[int]
    REBALANCE_FIELD_NUMBER: _ClassVar[int]
    MOVES_IN_FLIGHT_MAX_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COOLDOWN_MS_FIELD_NUMBER: _ClassVar[int]
    COALESCE_QUIET_MS_FIELD_NUMBER: _ClassVar[int]
    COALESCE_MAX_MS_FIELD_NUMBER: _ClassVar[int]
    VOTERS_MAX_FIELD_NUMBER: _ClassVar[int]
    VOTER_REPLACE_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    MOVE_DEADLINE_MS_FIELD_NUMBER: _ClassVar[int]
    LOAD_AWARE_FIELD_NUMBER: _ClassVar[int]
    MOVE_PATIENCE_MS_FIELD_NUMBER: _ClassVar[int]
    LOAD_BY_FIELD_NUMBER: _ClassVar[int]
    strategy: str
    rebalance: bool
    moves_in_flight_max: int
    partition_cooldown_ms: int
    coalesce_quiet_ms: int
    coalesce_max_ms: int
    voters_max: int
    voter_replace_after_ms: int
    move_deadline_ms: int
    load_aware: bool
    move_patience_ms: int
    load_by: str
    def __init__(self, strategy: _Optional[str] = ..., rebalance: _Optional[bool] = ..., moves_in_flight_max: _Optional[int] = ..., partition_cooldown_ms: _Optional[int] = ..., coalesce_quiet_ms: _Optional[int] = ..., coalesce_max_ms: _Optional[int] = ..., voters_max: _Optional[int] = ..., voter_replace_after_ms: _Optional[int] = ..., move_deadline_ms: _Optional[int] = ..., load_aware: _Optional[bool] = ..., move_patience_ms: _Optional[int] = ..., load_by: _Optional[str] = ...) -> None: ...

class GetStatusRequest(_message.Message):
    __slots__ = ("explain_partition", "health")
    EXPLAIN_PARTITION_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    explain_partition: int
    health: bool
    def __init__(self, explain_partition: _Optional[int] = ..., health: _Optional[bool] = ...) -> None: ...

class Status(_message.Message):
    __slots__ = ("cluster_id", "member_id", "name", "version", "state", "raft_role", "term", "leader", "commit_index", "applied_index", "session", "lease_remaining_ms", "worker_attached", "partitions", "partitions_owned", "partitions_free", "partitions_revoking", "parked_messages", "in_flight_messages", "policy", "mode", "lease_ttl_ms", "drained", "apply_lag", "protocol_version", "config_index", "incarnation", "tls", "level", "newest_level", "partitions_unsplit", "former_partitions", "worker_ignores_splits", "move_waits_for", "missing_answer", "worker_item_sets", "troubles", "database_problem", "failing_items", "partitions_starting", "health", "recent_calls", "feeds_connected", "entity_versions", "lacks_cpu", "worker_health", "suggested_peer", "worker_history", "suspects")
    class FailingItemsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: _app_pb2.FailingItems
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[_app_pb2.FailingItems, _Mapping]] = ...) -> None: ...
    class FeedsConnectedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bool
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bool] = ...) -> None: ...
    class EntityVersionsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    RAFT_ROLE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    LEASE_REMAINING_MS_FIELD_NUMBER: _ClassVar[int]
    WORKER_ATTACHED_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_OWNED_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FREE_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_REVOKING_FIELD_NUMBER: _ClassVar[int]
    PARKED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    LEASE_TTL_MS_FIELD_NUMBER: _ClassVar[int]
    DRAINED_FIELD_NUMBER: _ClassVar[int]
    APPLY_LAG_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_VERSION_FIELD_NUMBER: _ClassVar[int]
    CONFIG_INDEX_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    TLS_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    NEWEST_LEVEL_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_UNSPLIT_FIELD_NUMBER: _ClassVar[int]
    FORMER_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    WORKER_IGNORES_SPLITS_FIELD_NUMBER: _ClassVar[int]
    MOVE_WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    MISSING_ANSWER_FIELD_NUMBER: _ClassVar[int]
    WORKER_ITEM_SETS_FIELD_NUMBER: _ClassVar[int]
    TROUBLES_FIELD_NUMBER: _ClassVar[int]
    DATABASE_PROBLEM_FIELD_NUMBER: _ClassVar[int]
    FAILING_ITEMS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_STARTING_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    RECENT_CALLS_FIELD_NUMBER: _ClassVar[int]
    FEEDS_CONNECTED_FIELD_NUMBER: _ClassVar[int]
    ENTITY_VERSIONS_FIELD_NUMBER: _ClassVar[int]
    LACKS_CPU_FIELD_NUMBER: _ClassVar[int]
    WORKER_HEALTH_FIELD_NUMBER: _ClassVar[int]
    SUGGESTED_PEER_FIELD_NUMBER: _ClassVar[int]
    WORKER_HISTORY_FIELD_NUMBER: _ClassVar[int]
    SUSPECTS_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    member_id: int
    name: str
    version: str
    state: str
    raft_role: str
    term: int
    leader: int
    commit_index: int
    applied_index: int
    session: int
    lease_remaining_ms: int
    worker_attached: bool
    partitions: int
    partitions_owned: int
    partitions_free: int
    partitions_revoking: int
    parked_messages: int
    in_flight_messages: int
    policy: Policy
    mode: str
    lease_ttl_ms: int
    drained: bool
    apply_lag: int
    protocol_version: int
    config_index: int
    incarnation: int
    tls: TlsState
    level: int
    newest_level: int
    partitions_unsplit: int
    former_partitions: _containers.RepeatedScalarFieldContainer[int]
    worker_ignores_splits: bool
    move_waits_for: str
    missing_answer: str
    worker_item_sets: _app_pb2.ItemSets
    troubles: _containers.RepeatedCompositeFieldContainer[Trouble]
    database_problem: str
    failing_items: _containers.MessageMap[str, _app_pb2.FailingItems]
    partitions_starting: int
    health: Health
    recent_calls: RecentCalls
    feeds_connected: _containers.ScalarMap[str, bool]
    entity_versions: _containers.ScalarMap[str, int]
    lacks_cpu: bool
    worker_health: WorkerHealth
    suggested_peer: str
    worker_history: WorkerHistory
    suspects: _containers.RepeatedCompositeFieldContainer[Suspect]
    def __init__(self, cluster_id: _Optional[str] = ..., member_id: _Optional[int] = ..., name: _Optional[str] = ..., version: _Optional[str] = ..., state: _Optional[str] = ..., raft_role: _Optional[str] = ..., term: _Optional[int] = ..., leader: _Optional[int] = ..., commit_index: _Optional[int] = ..., applied_index: _Optional[int] = ..., session: _Optional[int] = ..., lease_remaining_ms: _Optional[int] = ..., worker_attached: _Optional[bool] = ..., partitions: _Optional[int] = ..., partitions_owned: _Optional[int] = ..., partitions_free: _Optional[int] = ..., partitions_revoking: _Optional[int] = ..., parked_messages: _Optional[int] = ..., in_flight_messages: _Optional[int] = ..., policy: _Optional[_Union[Policy, _Mapping]] = ..., mode: _Optional[str] = ..., lease_ttl_ms: _Optional[int] = ..., drained: _Optional[bool] = ..., apply_lag: _Optional[int] = ..., protocol_version: _Optional[int] = ..., config_index: _Optional[int] = ..., incarnation: _Optional[int] = ..., tls: _Optional[_Union[TlsState, _Mapping]] = ..., level: _Optional[int] = ..., newest_level: _Optional[int] = ..., partitions_unsplit: _Optional[int] = ..., former_partitions: _Optional[_Iterable[int]] = ..., worker_ignores_splits: _Optional[bool] = ..., move_waits_for: _Optional[str] = ..., missing_answer: _Optional[str] = ..., worker_item_sets: _Optional[_Union[_app_pb2.ItemSets, _Mapping]] = ..., troubles: _Optional[_Iterable[_Union[Trouble, _Mapping]]] = ..., database_problem: _Optional[str] = ..., failing_items: _Optional[_Mapping[str, _app_pb2.FailingItems]] = ..., partitions_starting: _Optional[int] = ..., health: _Optional[_Union[Health, _Mapping]] = ..., recent_calls: _Optional[_Union[RecentCalls, _Mapping]] = ..., feeds_connected: _Optional[_Mapping[str, bool]] = ..., entity_versions: _Optional[_Mapping[str, int]] = ..., lacks_cpu: _Optional[bool] = ..., worker_health: _Optional[_Union[WorkerHealth, _Mapping]] = ..., suggested_peer: _Optional[str] = ..., worker_history: _Optional[_Union[WorkerHistory, _Mapping]] = ..., suspects: _Optional[_Iterable[_Union[Suspect, _Mapping]]] = ...) -> None: ...

class Suspect(_message.Message):
    __slots__ = ("partition", "confined", "since_unix_ms", "deaths", "cause")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    CONFINED_FIELD_NUMBER: _ClassVar[int]
    SINCE_UNIX_MS_FIELD_NUMBER: _ClassVar[int]
    DEATHS_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    partition: int
    confined: bool
    since_unix_ms: int
    deaths: int
    cause: str
    def __init__(self, partition: _Optional[int] = ..., confined: _Optional[bool] = ..., since_unix_ms: _Optional[int] = ..., deaths: _Optional[int] = ..., cause: _Optional[str] = ...) -> None: ...

class WorkerHistory(_message.Message):
    __slots__ = ("left_unix_ms", "lost", "frozen", "lost_unix_ms", "cause", "loading", "attached")
    LEFT_UNIX_MS_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    FROZEN_FIELD_NUMBER: _ClassVar[int]
    LOST_UNIX_MS_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    LOADING_FIELD_NUMBER: _ClassVar[int]
    ATTACHED_FIELD_NUMBER: _ClassVar[int]
    left_unix_ms: int
    lost: bool
    frozen: bool
    lost_unix_ms: int
    cause: str
    loading: _containers.RepeatedScalarFieldContainer[int]
    attached: bool
    def __init__(self, left_unix_ms: _Optional[int] = ..., lost: _Optional[bool] = ..., frozen: _Optional[bool] = ..., lost_unix_ms: _Optional[int] = ..., cause: _Optional[str] = ..., loading: _Optional[_Iterable[int]] = ..., attached: _Optional[bool] = ...) -> None: ...

class WorkerHealth(_message.Message):
    __slots__ = ("check", "problem", "unhealthy", "given_up", "returns_in_ms", "passing_ms", "quick_ms")
    CHECK_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    UNHEALTHY_FIELD_NUMBER: _ClassVar[int]
    GIVEN_UP_FIELD_NUMBER: _ClassVar[int]
    RETURNS_IN_MS_FIELD_NUMBER: _ClassVar[int]
    PASSING_MS_FIELD_NUMBER: _ClassVar[int]
    QUICK_MS_FIELD_NUMBER: _ClassVar[int]
    check: str
    problem: str
    unhealthy: bool
    given_up: bool
    returns_in_ms: int
    passing_ms: int
    quick_ms: int
    def __init__(self, check: _Optional[str] = ..., problem: _Optional[str] = ..., unhealthy: _Optional[bool] = ..., given_up: _Optional[bool] = ..., returns_in_ms: _Optional[int] = ..., passing_ms: _Optional[int] = ..., quick_ms: _Optional[int] = ...) -> None: ...

class RecentCalls(_message.Message):
    __slots__ = ("calls", "failed_calls", "failing_keys", "inconclusive_calls")
    CALLS_FIELD_NUMBER: _ClassVar[int]
    FAILED_CALLS_FIELD_NUMBER: _ClassVar[int]
    FAILING_KEYS_FIELD_NUMBER: _ClassVar[int]
    INCONCLUSIVE_CALLS_FIELD_NUMBER: _ClassVar[int]
    calls: int
    failed_calls: int
    failing_keys: int
    inconclusive_calls: int
    def __init__(self, calls: _Optional[int] = ..., failed_calls: _Optional[int] = ..., failing_keys: _Optional[int] = ..., inconclusive_calls: _Optional[int] = ...) -> None: ...

class Health(_message.Message):
    __slots__ = ("problems", "handler_errors_per_s")
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    HANDLER_ERRORS_PER_S_FIELD_NUMBER: _ClassVar[int]
    problems: _containers.RepeatedCompositeFieldContainer[Problem]
    handler_errors_per_s: float
    def __init__(self, problems: _Optional[_Iterable[_Union[Problem, _Mapping]]] = ..., handler_errors_per_s: _Optional[float] = ...) -> None: ...

class Problem(_message.Message):
    __slots__ = ("kind", "text", "peer")
    KIND_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    kind: str
    text: str
    peer: str
    def __init__(self, kind: _Optional[str] = ..., text: _Optional[str] = ..., peer: _Optional[str] = ...) -> None: ...

class TlsState(_message.Message):
    __slots__ = ("mode", "certificate_sha256", "trusted_sha256", "expires_unix_ms", "plain_connections", "complaint", "outdated_streams")
    MODE_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_SHA256_FIELD_NUMBER: _ClassVar[int]
    TRUSTED_SHA256_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_UNIX_MS_FIELD_NUMBER: _ClassVar[int]
    PLAIN_CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    COMPLAINT_FIELD_NUMBER: _ClassVar[int]
    OUTDATED_STREAMS_FIELD_NUMBER: _ClassVar[int]
    mode: str
    certificate_sha256: str
    trusted_sha256: str
    expires_unix_ms: int
    plain_connections: int
    complaint: str
    outdated_streams: int
    def __init__(self, mode: _Optional[str] = ..., certificate_sha256: _Optional[str] = ..., trusted_sha256: _Optional[str] = ..., expires_unix_ms: _Optional[int] = ..., plain_connections: _Optional[int] = ..., complaint: _Optional[str] = ..., outdated_streams: _Optional[int] = ...) -> None: ...

class Trouble(_message.Message):
    __slots__ = ("partition", "failures", "error")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    partition: int
    failures: int
    error: str
    def __init__(self, partition: _Optional[int] = ..., failures: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("member_id", "name", "address", "zone", "role", "leader", "session", "intent", "draining", "ready", "capacity", "partitions_owned", "match_index", "last_heard_ms", "version", "caught_up", "set_zone", "set_capacity", "node", "not_taken", "trouble", "owned_not_taken", "suspects", "sender", "health")
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    INTENT_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    CAPACITY_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_OWNED_FIELD_NUMBER: _ClassVar[int]
    MATCH_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_HEARD_MS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CAUGHT_UP_FIELD_NUMBER: _ClassVar[int]
    SET_ZONE_FIELD_NUMBER: _ClassVar[int]
    SET_CAPACITY_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    NOT_TAKEN_FIELD_NUMBER: _ClassVar[int]
    TROUBLE_FIELD_NUMBER: _ClassVar[int]
    OWNED_NOT_TAKEN_FIELD_NUMBER: _ClassVar[int]
    SUSPECTS_FIELD_NUMBER: _ClassVar[int]
    SENDER_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    name: str
    address: str
    zone: str
    role: str
    leader: bool
    session: int
    intent: Intent
    draining: bool
    ready: bool
    capacity: int
    partitions_owned: int
    match_index: int
    last_heard_ms: int
    version: str
    caught_up: bool
    set_zone: str
    set_capacity: int
    node: str
    not_taken: int
    trouble: str
    owned_not_taken: int
    suspects: _containers.RepeatedCompositeFieldContainer[Suspect]
    sender: bool
    health: Health
    def __init__(self, member_id: _Optional[int] = ..., name: _Optional[str] = ..., address: _Optional[str] = ..., zone: _Optional[str] = ..., role: _Optional[str] = ..., leader: _Optional[bool] = ..., session: _Optional[int] = ..., intent: _Optional[_Union[Intent, str]] = ..., draining: _Optional[bool] = ..., ready: _Optional[bool] = ..., capacity: _Optional[int] = ..., partitions_owned: _Optional[int] = ..., match_index: _Optional[int] = ..., last_heard_ms: _Optional[int] = ..., version: _Optional[str] = ..., caught_up: _Optional[bool] = ..., set_zone: _Optional[str] = ..., set_capacity: _Optional[int] = ..., node: _Optional[str] = ..., not_taken: _Optional[int] = ..., trouble: _Optional[str] = ..., owned_not_taken: _Optional[int] = ..., suspects: _Optional[_Iterable[_Union[Suspect, _Mapping]]] = ..., sender: _Optional[bool] = ..., health: _Optional[_Union[Health, _Mapping]] = ...) -> None: ...

class ListMembersRequest(_message.Message):
    __slots__ = ("ask_members",)
    ASK_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    ask_members: bool
    def __init__(self, ask_members: _Optional[bool] = ...) -> None: ...

class ListMembersReply(_message.Message):
    __slots__ = ("members", "table_index", "config_index")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    TABLE_INDEX_FIELD_NUMBER: _ClassVar[int]
    CONFIG_INDEX_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[Member]
    table_index: int
    config_index: int
    def __init__(self, members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., table_index: _Optional[int] = ..., config_index: _Optional[int] = ...) -> None: ...

class ListPartitionsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListPartitionsReply(_message.Message):
    __slots__ = ("partitions", "member_names", "table_index")
    class MemberNamesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    MEMBER_NAMES_FIELD_NUMBER: _ClassVar[int]
    TABLE_INDEX_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedCompositeFieldContainer[_app_pb2.PartitionState]
    member_names: _containers.ScalarMap[int, str]
    table_index: int
    def __init__(self, partitions: _Optional[_Iterable[_Union[_app_pb2.PartitionState, _Mapping]]] = ..., member_names: _Optional[_Mapping[int, str]] = ..., table_index: _Optional[int] = ...) -> None: ...

class ExplainPartitionRequest(_message.Message):
    __slots__ = ("partition",)
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    partition: int
    def __init__(self, partition: _Optional[int] = ...) -> None: ...

class PartitionChange(_message.Message):
    __slots__ = ("index", "at_unix_ms", "change", "member", "epoch", "cause")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    AT_UNIX_MS_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    index: int
    at_unix_ms: int
    change: str
    member: int
    epoch: int
    cause: str
    def __init__(self, index: _Optional[int] = ..., at_unix_ms: _Optional[int] = ..., change: _Optional[str] = ..., member: _Optional[int] = ..., epoch: _Optional[int] = ..., cause: _Optional[str] = ...) -> None: ...

class ExplainPartitionReply(_message.Message):
    __slots__ = ("state", "owner_name", "since_unix_ms", "explanation", "changes", "pinned_to", "pinned_name")
    STATE_FIELD_NUMBER: _ClassVar[int]
    OWNER_NAME_FIELD_NUMBER: _ClassVar[int]
    SINCE_UNIX_MS_FIELD_NUMBER: _ClassVar[int]
    EXPLANATION_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    PINNED_TO_FIELD_NUMBER: _ClassVar[int]
    PINNED_NAME_FIELD_NUMBER: _ClassVar[int]
    state: _app_pb2.PartitionState
    owner_name: str
    since_unix_ms: int
    explanation: str
    changes: _containers.RepeatedCompositeFieldContainer[PartitionChange]
    pinned_to: int
    pinned_name: str
    def __init__(self, state: _Optional[_Union[_app_pb2.PartitionState, _Mapping]] = ..., owner_name: _Optional[str] = ..., since_unix_ms: _Optional[int] = ..., explanation: _Optional[str] = ..., changes: _Optional[_Iterable[_Union[PartitionChange, _Mapping]]] = ..., pinned_to: _Optional[int] = ..., pinned_name: _Optional[str] = ...) -> None: ...

class PlanRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PlannedMove(_message.Message):
    __slots__ = ("partition", "from_member", "to_member", "cause")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    FROM_MEMBER_FIELD_NUMBER: _ClassVar[int]
    TO_MEMBER_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    partition: int
    from_member: int
    to_member: int
    cause: str
    def __init__(self, partition: _Optional[int] = ..., from_member: _Optional[int] = ..., to_member: _Optional[int] = ..., cause: _Optional[str] = ...) -> None: ...

class PlanReply(_message.Message):
    __slots__ = ("moves", "member_names", "explanation", "waiting")
    class MemberNamesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    MOVES_FIELD_NUMBER: _ClassVar[int]
    MEMBER_NAMES_FIELD_NUMBER: _ClassVar[int]
    EXPLANATION_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    moves: _containers.RepeatedCompositeFieldContainer[PlannedMove]
    member_names: _containers.ScalarMap[int, str]
    explanation: str
    waiting: _containers.RepeatedCompositeFieldContainer[PlannedMove]
    def __init__(self, moves: _Optional[_Iterable[_Union[PlannedMove, _Mapping]]] = ..., member_names: _Optional[_Mapping[int, str]] = ..., explanation: _Optional[str] = ..., waiting: _Optional[_Iterable[_Union[PlannedMove, _Mapping]]] = ...) -> None: ...

class GetTrafficRequest(_message.Message):
    __slots__ = ("local", "keys")
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    local: bool
    keys: bool
    def __init__(self, local: _Optional[bool] = ..., keys: _Optional[bool] = ...) -> None: ...

class GetTrafficReply(_message.Message):
    __slots__ = ("members", "total")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[MemberTraffic]
    total: Traffic
    def __init__(self, members: _Optional[_Iterable[_Union[MemberTraffic, _Mapping]]] = ..., total: _Optional[_Union[Traffic, _Mapping]] = ...) -> None: ...

class MemberTraffic(_message.Message):
    __slots__ = ("member_id", "name", "traffic", "http_port", "worker_attached", "load_partition", "load_per_s", "gateway", "health")
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TRAFFIC_FIELD_NUMBER: _ClassVar[int]
    HTTP_PORT_FIELD_NUMBER: _ClassVar[int]
    WORKER_ATTACHED_FIELD_NUMBER: _ClassVar[int]
    LOAD_PARTITION_FIELD_NUMBER: _ClassVar[int]
    LOAD_PER_S_FIELD_NUMBER: _ClassVar[int]
    GATEWAY_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    name: str
    traffic: Traffic
    http_port: int
    worker_attached: bool
    load_partition: _containers.RepeatedScalarFieldContainer[int]
    load_per_s: _containers.RepeatedScalarFieldContainer[float]
    gateway: GatewayTraffic
    health: Health
    def __init__(self, member_id: _Optional[int] = ..., name: _Optional[str] = ..., traffic: _Optional[_Union[Traffic, _Mapping]] = ..., http_port: _Optional[int] = ..., worker_attached: _Optional[bool] = ..., load_partition: _Optional[_Iterable[int]] = ..., load_per_s: _Optional[_Iterable[float]] = ..., gateway: _Optional[_Union[GatewayTraffic, _Mapping]] = ..., health: _Optional[_Union[Health, _Mapping]] = ...) -> None: ...

class GatewayTraffic(_message.Message):
    __slots__ = ("requests_per_s", "failed_per_s", "http_connections", "websockets", "waiting", "server_connections")
    REQUESTS_PER_S_FIELD_NUMBER: _ClassVar[int]
    FAILED_PER_S_FIELD_NUMBER: _ClassVar[int]
    HTTP_CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    WEBSOCKETS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    SERVER_CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    requests_per_s: float
    failed_per_s: float
    http_connections: int
    websockets: int
    waiting: int
    server_connections: int
    def __init__(self, requests_per_s: _Optional[float] = ..., failed_per_s: _Optional[float] = ..., http_connections: _Optional[int] = ..., websockets: _Optional[int] = ..., waiting: _Optional[int] = ..., server_connections: _Optional[int] = ...) -> None: ...

class Traffic(_message.Message):
    __slots__ = ("measured_ms", "sent_per_s", "delivered_per_s", "failed_per_s", "parked", "latency_us", "p50_us", "p99_us", "top_partitions", "top_keys", "slow")
    class FailedPerSEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: float
        def __init__(self, key: _Optional[str] = ..., value: _Optional[float] = ...) -> None: ...
    class LatencyUsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: float
        def __init__(self, key: _Optional[int] = ..., value: _Optional[float] = ...) -> None: ...
    MEASURED_MS_FIELD_NUMBER: _ClassVar[int]
    SENT_PER_S_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_PER_S_FIELD_NUMBER: _ClassVar[int]
    FAILED_PER_S_FIELD_NUMBER: _ClassVar[int]
    PARKED_FIELD_NUMBER: _ClassVar[int]
    LATENCY_US_FIELD_NUMBER: _ClassVar[int]
    P50_US_FIELD_NUMBER: _ClassVar[int]
    P99_US_FIELD_NUMBER: _ClassVar[int]
    TOP_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    TOP_KEYS_FIELD_NUMBER: _ClassVar[int]
    SLOW_FIELD_NUMBER: _ClassVar[int]
    measured_ms: int
    sent_per_s: float
    delivered_per_s: float
    failed_per_s: _containers.ScalarMap[str, float]
    parked: int
    latency_us: _containers.ScalarMap[int, float]
    p50_us: int
    p99_us: int
    top_partitions: _containers.RepeatedCompositeFieldContainer[TopEntry]
    top_keys: _containers.RepeatedCompositeFieldContainer[TopEntry]
    slow: _containers.RepeatedCompositeFieldContainer[SlowTarget]
    def __init__(self, measured_ms: _Optional[int] = ..., sent_per_s: _Optional[float] = ..., delivered_per_s: _Optional[float] = ..., failed_per_s: _Optional[_Mapping[str, float]] = ..., parked: _Optional[int] = ..., latency_us: _Optional[_Mapping[int, float]] = ..., p50_us: _Optional[int] = ..., p99_us: _Optional[int] = ..., top_partitions: _Optional[_Iterable[_Union[TopEntry, _Mapping]]] = ..., top_keys: _Optional[_Iterable[_Union[TopEntry, _Mapping]]] = ..., slow: _Optional[_Iterable[_Union[SlowTarget, _Mapping]]] = ...) -> None: ...

class SlowTarget(_message.Message):
    __slots__ = ("partition", "key", "owner", "shed", "overdue_ms")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    SHED_FIELD_NUMBER: _ClassVar[int]
    OVERDUE_MS_FIELD_NUMBER: _ClassVar[int]
    partition: int
    key: bytes
    owner: str
    shed: int
    overdue_ms: int
    def __init__(self, partition: _Optional[int] = ..., key: _Optional[bytes] = ..., owner: _Optional[str] = ..., shed: _Optional[int] = ..., overdue_ms: _Optional[int] = ...) -> None: ...

class TopEntry(_message.Message):
    __slots__ = ("partition", "key", "sent_per_s", "owner", "top_sender")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SENT_PER_S_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    TOP_SENDER_FIELD_NUMBER: _ClassVar[int]
    partition: int
    key: bytes
    sent_per_s: float
    owner: str
    top_sender: str
    def __init__(self, partition: _Optional[int] = ..., key: _Optional[bytes] = ..., sent_per_s: _Optional[float] = ..., owner: _Optional[str] = ..., top_sender: _Optional[str] = ...) -> None: ...

class BootstrapRequest(_message.Message):
    __slots__ = ("cluster_id", "partitions", "policy", "lease_ttl_ms")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    LEASE_TTL_MS_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    partitions: int
    policy: Policy
    lease_ttl_ms: int
    def __init__(self, cluster_id: _Optional[str] = ..., partitions: _Optional[int] = ..., policy: _Optional[_Union[Policy, _Mapping]] = ..., lease_ttl_ms: _Optional[int] = ...) -> None: ...

class BootstrapReply(_message.Message):
    __slots__ = ("cluster_id",)
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    def __init__(self, cluster_id: _Optional[str] = ...) -> None: ...

class SuggestPeerRequest(_message.Message):
    __slots__ = ("address",)
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    address: str
    def __init__(self, address: _Optional[str] = ...) -> None: ...

class SuggestPeerReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SetIntentRequest(_message.Message):
    __slots__ = ("member_id", "intent", "expected_config_index", "force")
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    INTENT_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_CONFIG_INDEX_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    intent: Intent
    expected_config_index: int
    force: bool
    def __init__(self, member_id: _Optional[int] = ..., intent: _Optional[_Union[Intent, str]] = ..., expected_config_index: _Optional[int] = ..., force: _Optional[bool] = ...) -> None: ...

class SetIntentReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class MoveRequest(_message.Message):
    __slots__ = ("partition", "to_member", "expected_config_index")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    TO_MEMBER_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_CONFIG_INDEX_FIELD_NUMBER: _ClassVar[int]
    partition: int
    to_member: int
    expected_config_index: int
    def __init__(self, partition: _Optional[int] = ..., to_member: _Optional[int] = ..., expected_config_index: _Optional[int] = ...) -> None: ...

class MoveReply(_message.Message):
    __slots__ = ("obstacle",)
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    obstacle: str
    def __init__(self, obstacle: _Optional[str] = ...) -> None: ...

class TransferLeaderRequest(_message.Message):
    __slots__ = ("to_member", "expected_config_index")
    TO_MEMBER_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_CONFIG_INDEX_FIELD_NUMBER: _ClassVar[int]
    to_member: int
    expected_config_index: int
    def __init__(self, to_member: _Optional[int] = ..., expected_config_index: _Optional[int] = ...) -> None: ...

class TransferLeaderReply(_message.Message):
    __slots__ = ("leader",)
    LEADER_FIELD_NUMBER: _ClassVar[int]
    leader: int
    def __init__(self, leader: _Optional[int] = ...) -> None: ...

class SetPolicyRequest(_message.Message):
    __slots__ = ("policy", "expected_config_index")
    POLICY_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_CONFIG_INDEX_FIELD_NUMBER: _ClassVar[int]
    policy: Policy
    expected_config_index: int
    def __init__(self, policy: _Optional[_Union[Policy, _Mapping]] = ..., expected_config_index: _Optional[int] = ...) -> None: ...

class SetPolicyReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SetMemberRequest(_message.Message):
    __slots__ = ("member_id", "zone", "capacity", "expected_config_index", "node")
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    CAPACITY_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_CONFIG_INDEX_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    zone: str
    capacity: int
    expected_config_index: int
    node: str
    def __init__(self, member_id: _Optional[int] = ..., zone: _Optional[str] = ..., capacity: _Optional[int] = ..., expected_config_index: _Optional[int] = ..., node: _Optional[str] = ...) -> None: ...

class SetMemberReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PrepareToStopRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PrepareToStopReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ForceNewQuorumRequest(_message.Message):
    __slots__ = ("cluster_id", "incarnation")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    incarnation: int
    def __init__(self, cluster_id: _Optional[str] = ..., incarnation: _Optional[int] = ...) -> None: ...

class ForceNewQuorumReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetLevelRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetLevelReply(_message.Message):
    __slots__ = ("level", "next_level", "held_by", "raised_in_ms", "brings")
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    NEXT_LEVEL_FIELD_NUMBER: _ClassVar[int]
    HELD_BY_FIELD_NUMBER: _ClassVar[int]
    RAISED_IN_MS_FIELD_NUMBER: _ClassVar[int]
    BRINGS_FIELD_NUMBER: _ClassVar[int]
    level: int
    next_level: int
    held_by: _containers.RepeatedCompositeFieldContainer[LevelHoldup]
    raised_in_ms: int
    brings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, level: _Optional[int] = ..., next_level: _Optional[int] = ..., held_by: _Optional[_Iterable[_Union[LevelHoldup, _Mapping]]] = ..., raised_in_ms: _Optional[int] = ..., brings: _Optional[_Iterable[str]] = ...) -> None: ...

class LevelHoldup(_message.Message):
    __slots__ = ("member_id", "name", "why")
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    WHY_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    name: str
    why: str
    def __init__(self, member_id: _Optional[int] = ..., name: _Optional[str] = ..., why: _Optional[str] = ...) -> None: ...

class RaiseLevelRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RaiseLevelReply(_message.Message):
    __slots__ = ("level",)
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    level: int
    def __init__(self, level: _Optional[int] = ...) -> None: ...

class DeclaredItem(_message.Message):
    __slots__ = ("set", "name", "weight", "data")
    SET_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    set: str
    name: str
    weight: int
    data: str
    def __init__(self, set: _Optional[str] = ..., name: _Optional[str] = ..., weight: _Optional[int] = ..., data: _Optional[str] = ...) -> None: ...

class DeclareItemsRequest(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[DeclaredItem]
    def __init__(self, items: _Optional[_Iterable[_Union[DeclaredItem, _Mapping]]] = ...) -> None: ...

class DeclareItemsReply(_message.Message):
    __slots__ = ("written", "removed")
    WRITTEN_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    written: int
    removed: int
    def __init__(self, written: _Optional[int] = ..., removed: _Optional[int] = ...) -> None: ...

class SplitRequest(_message.Message):
    __slots__ = ("partitions", "force", "dry_run")
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    partitions: int
    force: bool
    dry_run: bool
    def __init__(self, partitions: _Optional[int] = ..., force: _Optional[bool] = ..., dry_run: _Optional[bool] = ...) -> None: ...

class SplitReply(_message.Message):
    __slots__ = ("partitions_before",)
    PARTITIONS_BEFORE_FIELD_NUMBER: _ClassVar[int]
    partitions_before: int
    def __init__(self, partitions_before: _Optional[int] = ...) -> None: ...

class BackupRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class BackupChunk(_message.Message):
    __slots__ = ("data", "estimated_bytes")
    DATA_FIELD_NUMBER: _ClassVar[int]
    ESTIMATED_BYTES_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    estimated_bytes: int
    def __init__(self, data: _Optional[bytes] = ..., estimated_bytes: _Optional[int] = ...) -> None: ...

class PingRequest(_message.Message):
    __slots__ = ("partition",)
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    partition: int
    def __init__(self, partition: _Optional[int] = ...) -> None: ...

class PingReply(_message.Message):
    __slots__ = ("owner", "owner_name", "epoch", "hops", "microseconds")
    OWNER_FIELD_NUMBER: _ClassVar[int]
    OWNER_NAME_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    HOPS_FIELD_NUMBER: _ClassVar[int]
    MICROSECONDS_FIELD_NUMBER: _ClassVar[int]
    owner: int
    owner_name: str
    epoch: int
    hops: int
    microseconds: int
    def __init__(self, owner: _Optional[int] = ..., owner_name: _Optional[str] = ..., epoch: _Optional[int] = ..., hops: _Optional[int] = ..., microseconds: _Optional[int] = ...) -> None: ...
