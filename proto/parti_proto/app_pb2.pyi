from parti_proto import errors_pb2 as _errors_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Phase(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PHASE_FREE: _ClassVar[Phase]
    PHASE_OWNED: _ClassVar[Phase]
    PHASE_REVOKING: _ClassVar[Phase]
PHASE_FREE: Phase
PHASE_OWNED: Phase
PHASE_REVOKING: Phase

class ReportDatabaseRequest(_message.Message):
    __slots__ = ("problem",)
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    problem: str
    def __init__(self, problem: _Optional[str] = ...) -> None: ...

class ReportDatabaseReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ReportItemsRequest(_message.Message):
    __slots__ = ("set_name", "failing")
    SET_NAME_FIELD_NUMBER: _ClassVar[int]
    FAILING_FIELD_NUMBER: _ClassVar[int]
    set_name: str
    failing: FailingItems
    def __init__(self, set_name: _Optional[str] = ..., failing: _Optional[_Union[FailingItems, _Mapping]] = ...) -> None: ...

class ReportItemsReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FailingItems(_message.Message):
    __slots__ = ("count", "name_hashes")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NAME_HASHES_FIELD_NUMBER: _ClassVar[int]
    count: int
    name_hashes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, count: _Optional[int] = ..., name_hashes: _Optional[_Iterable[int]] = ...) -> None: ...

class Headers(_message.Message):
    __slots__ = ("values",)
    class ValuesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    VALUES_FIELD_NUMBER: _ClassVar[int]
    values: _containers.ScalarMap[str, str]
    def __init__(self, values: _Optional[_Mapping[str, str]] = ...) -> None: ...

class SendRequest(_message.Message):
    __slots__ = ("partition", "key", "payload", "headers", "idempotent")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    IDEMPOTENT_FIELD_NUMBER: _ClassVar[int]
    partition: int
    key: bytes
    payload: bytes
    headers: Headers
    idempotent: bool
    def __init__(self, partition: _Optional[int] = ..., key: _Optional[bytes] = ..., payload: _Optional[bytes] = ..., headers: _Optional[_Union[Headers, _Mapping]] = ..., idempotent: _Optional[bool] = ...) -> None: ...

class SendReply(_message.Message):
    __slots__ = ("payload", "partition", "epoch")
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    payload: bytes
    partition: int
    epoch: int
    def __init__(self, payload: _Optional[bytes] = ..., partition: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class Chunk(_message.Message):
    __slots__ = ("payload",)
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    payload: bytes
    def __init__(self, payload: _Optional[bytes] = ...) -> None: ...

class Streams(_message.Message):
    __slots__ = ("at", "window_id", "window_bytes")
    AT_FIELD_NUMBER: _ClassVar[int]
    WINDOW_ID_FIELD_NUMBER: _ClassVar[int]
    WINDOW_BYTES_FIELD_NUMBER: _ClassVar[int]
    at: _containers.RepeatedScalarFieldContainer[int]
    window_id: _containers.RepeatedScalarFieldContainer[int]
    window_bytes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, at: _Optional[_Iterable[int]] = ..., window_id: _Optional[_Iterable[int]] = ..., window_bytes: _Optional[_Iterable[int]] = ...) -> None: ...

class Chunks(_message.Message):
    __slots__ = ("id", "payload", "interruptible")
    ID_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    INTERRUPTIBLE_FIELD_NUMBER: _ClassVar[int]
    id: _containers.RepeatedScalarFieldContainer[int]
    payload: _containers.RepeatedScalarFieldContainer[bytes]
    interruptible: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, id: _Optional[_Iterable[int]] = ..., payload: _Optional[_Iterable[bytes]] = ..., interruptible: _Optional[_Iterable[int]] = ...) -> None: ...

class SendFrame(_message.Message):
    __slots__ = ("id", "partition", "key", "payload", "timeout_ms", "idempotent_at", "headers_at", "headers", "streams")
    ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    IDEMPOTENT_AT_FIELD_NUMBER: _ClassVar[int]
    HEADERS_AT_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    id: _containers.RepeatedScalarFieldContainer[int]
    partition: _containers.RepeatedScalarFieldContainer[int]
    key: _containers.RepeatedScalarFieldContainer[bytes]
    payload: _containers.RepeatedScalarFieldContainer[bytes]
    timeout_ms: _containers.RepeatedScalarFieldContainer[int]
    idempotent_at: _containers.RepeatedScalarFieldContainer[int]
    headers_at: _containers.RepeatedScalarFieldContainer[int]
    headers: _containers.RepeatedScalarFieldContainer[bytes]
    streams: Streams
    def __init__(self, id: _Optional[_Iterable[int]] = ..., partition: _Optional[_Iterable[int]] = ..., key: _Optional[_Iterable[bytes]] = ..., payload: _Optional[_Iterable[bytes]] = ..., timeout_ms: _Optional[_Iterable[int]] = ..., idempotent_at: _Optional[_Iterable[int]] = ..., headers_at: _Optional[_Iterable[int]] = ..., headers: _Optional[_Iterable[bytes]] = ..., streams: _Optional[_Union[Streams, _Mapping]] = ...) -> None: ...

class ResultFrame(_message.Message):
    __slots__ = ("id", "epoch", "payload", "errors", "welcome", "draining", "chunks")
    ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    ERRORS_FIELD_NUMBER: _ClassVar[int]
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    id: _containers.RepeatedScalarFieldContainer[int]
    epoch: _containers.RepeatedScalarFieldContainer[int]
    payload: _containers.RepeatedScalarFieldContainer[bytes]
    errors: _containers.RepeatedCompositeFieldContainer[_errors_pb2.ItemError]
    welcome: Welcome
    draining: bool
    chunks: Chunks
    def __init__(self, id: _Optional[_Iterable[int]] = ..., epoch: _Optional[_Iterable[int]] = ..., payload: _Optional[_Iterable[bytes]] = ..., errors: _Optional[_Iterable[_Union[_errors_pb2.ItemError, _Mapping]]] = ..., welcome: _Optional[_Union[Welcome, _Mapping]] = ..., draining: _Optional[bool] = ..., chunks: _Optional[_Union[Chunks, _Mapping]] = ...) -> None: ...

class LocateRequest(_message.Message):
    __slots__ = ("partition", "key")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    partition: int
    key: bytes
    def __init__(self, partition: _Optional[int] = ..., key: _Optional[bytes] = ...) -> None: ...

class LocateReply(_message.Message):
    __slots__ = ("partition", "owner_name", "table_index")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OWNER_NAME_FIELD_NUMBER: _ClassVar[int]
    TABLE_INDEX_FIELD_NUMBER: _ClassVar[int]
    partition: PartitionState
    owner_name: str
    table_index: int
    def __init__(self, partition: _Optional[_Union[PartitionState, _Mapping]] = ..., owner_name: _Optional[str] = ..., table_index: _Optional[int] = ...) -> None: ...

class PartitionState(_message.Message):
    __slots__ = ("partition", "owner", "epoch", "phase", "target", "unborn")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    PHASE_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    UNBORN_FIELD_NUMBER: _ClassVar[int]
    partition: int
    owner: int
    epoch: int
    phase: Phase
    target: int
    unborn: bool
    def __init__(self, partition: _Optional[int] = ..., owner: _Optional[int] = ..., epoch: _Optional[int] = ..., phase: _Optional[_Union[Phase, str]] = ..., target: _Optional[int] = ..., unborn: _Optional[bool] = ...) -> None: ...

class WatchTableRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TableEvent(_message.Message):
    __slots__ = ("table_index", "partitions", "whole", "changed", "member_names", "former_partitions")
    class MemberNamesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    TABLE_INDEX_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    WHOLE_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    MEMBER_NAMES_FIELD_NUMBER: _ClassVar[int]
    FORMER_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    table_index: int
    partitions: int
    whole: bool
    changed: _containers.RepeatedCompositeFieldContainer[PartitionState]
    member_names: _containers.ScalarMap[int, str]
    former_partitions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, table_index: _Optional[int] = ..., partitions: _Optional[int] = ..., whole: _Optional[bool] = ..., changed: _Optional[_Iterable[_Union[PartitionState, _Mapping]]] = ..., member_names: _Optional[_Mapping[int, str]] = ..., former_partitions: _Optional[_Iterable[int]] = ...) -> None: ...

class ListWorkersRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListWorkersReply(_message.Message):
    __slots__ = ("workers",)
    class WorkersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: WorkerInfo
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[WorkerInfo, _Mapping]] = ...) -> None: ...
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    workers: _containers.MessageMap[str, WorkerInfo]
    def __init__(self, workers: _Optional[_Mapping[str, WorkerInfo]] = ...) -> None: ...

class WorkerInfo(_message.Message):
    __slots__ = ("attached", "item_sets", "failing_items")
    class FailingItemsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: FailingItems
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[FailingItems, _Mapping]] = ...) -> None: ...
    ATTACHED_FIELD_NUMBER: _ClassVar[int]
    ITEM_SETS_FIELD_NUMBER: _ClassVar[int]
    FAILING_ITEMS_FIELD_NUMBER: _ClassVar[int]
    attached: bool
    item_sets: ItemSets
    failing_items: _containers.MessageMap[str, FailingItems]
    def __init__(self, attached: _Optional[bool] = ..., item_sets: _Optional[_Union[ItemSets, _Mapping]] = ..., failing_items: _Optional[_Mapping[str, FailingItems]] = ...) -> None: ...

class ItemSets(_message.Message):
    __slots__ = ("names",)
    NAMES_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, names: _Optional[_Iterable[str]] = ...) -> None: ...

class StreamAddressRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StreamAddressReply(_message.Message):
    __slots__ = ("port", "socket_name", "abstract_name")
    PORT_FIELD_NUMBER: _ClassVar[int]
    SOCKET_NAME_FIELD_NUMBER: _ClassVar[int]
    ABSTRACT_NAME_FIELD_NUMBER: _ClassVar[int]
    port: int
    socket_name: str
    abstract_name: str
    def __init__(self, port: _Optional[int] = ..., socket_name: _Optional[str] = ..., abstract_name: _Optional[str] = ...) -> None: ...

class Welcome(_message.Message):
    __slots__ = ("protocol_version", "cluster_id", "member_id", "member_name", "partitions", "payload_bytes_max", "in_flight_max", "key_bytes_max", "headers_bytes_max", "drain_ms", "streams_max", "boottime_ms", "memory_bytes_max", "packed", "worker_silence_ms", "health_every_ms")
    PROTOCOL_VERSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_NAME_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    IN_FLIGHT_MAX_FIELD_NUMBER: _ClassVar[int]
    KEY_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    HEADERS_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    DRAIN_MS_FIELD_NUMBER: _ClassVar[int]
    STREAMS_MAX_FIELD_NUMBER: _ClassVar[int]
    BOOTTIME_MS_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    PACKED_FIELD_NUMBER: _ClassVar[int]
    WORKER_SILENCE_MS_FIELD_NUMBER: _ClassVar[int]
    HEALTH_EVERY_MS_FIELD_NUMBER: _ClassVar[int]
    protocol_version: int
    cluster_id: str
    member_id: int
    member_name: str
    partitions: int
    payload_bytes_max: int
    in_flight_max: int
    key_bytes_max: int
    headers_bytes_max: int
    drain_ms: int
    streams_max: int
    boottime_ms: int
    memory_bytes_max: int
    packed: bool
    worker_silence_ms: int
    health_every_ms: int
    def __init__(self, protocol_version: _Optional[int] = ..., cluster_id: _Optional[str] = ..., member_id: _Optional[int] = ..., member_name: _Optional[str] = ..., partitions: _Optional[int] = ..., payload_bytes_max: _Optional[int] = ..., in_flight_max: _Optional[int] = ..., key_bytes_max: _Optional[int] = ..., headers_bytes_max: _Optional[int] = ..., drain_ms: _Optional[int] = ..., streams_max: _Optional[int] = ..., boottime_ms: _Optional[int] = ..., memory_bytes_max: _Optional[int] = ..., packed: _Optional[bool] = ..., worker_silence_ms: _Optional[int] = ..., health_every_ms: _Optional[int] = ...) -> None: ...

class WorkerFrame(_message.Message):
    __slots__ = ("hello", "started", "results", "released", "closing", "closing_within_ms", "busy", "load", "memory", "prepared", "entity_counts", "feed_counts", "awaiting_keys", "health", "crash", "retrying")
    HELLO_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    CLOSING_FIELD_NUMBER: _ClassVar[int]
    CLOSING_WITHIN_MS_FIELD_NUMBER: _ClassVar[int]
    BUSY_FIELD_NUMBER: _ClassVar[int]
    LOAD_FIELD_NUMBER: _ClassVar[int]
    MEMORY_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FIELD_NUMBER: _ClassVar[int]
    ENTITY_COUNTS_FIELD_NUMBER: _ClassVar[int]
    FEED_COUNTS_FIELD_NUMBER: _ClassVar[int]
    AWAITING_KEYS_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    CRASH_FIELD_NUMBER: _ClassVar[int]
    RETRYING_FIELD_NUMBER: _ClassVar[int]
    hello: Hello
    started: _containers.RepeatedCompositeFieldContainer[Started]
    results: Results
    released: _containers.RepeatedCompositeFieldContainer[Released]
    closing: bool
    closing_within_ms: int
    busy: Busy
    load: Load
    memory: MemoryPiece
    prepared: _containers.RepeatedScalarFieldContainer[int]
    entity_counts: EntityCounts
    feed_counts: FeedCounts
    awaiting_keys: _containers.RepeatedScalarFieldContainer[bytes]
    health: HealthReport
    crash: Crash
    retrying: Retrying
    def __init__(self, hello: _Optional[_Union[Hello, _Mapping]] = ..., started: _Optional[_Iterable[_Union[Started, _Mapping]]] = ..., results: _Optional[_Union[Results, _Mapping]] = ..., released: _Optional[_Iterable[_Union[Released, _Mapping]]] = ..., closing: _Optional[bool] = ..., closing_within_ms: _Optional[int] = ..., busy: _Optional[_Union[Busy, _Mapping]] = ..., load: _Optional[_Union[Load, _Mapping]] = ..., memory: _Optional[_Union[MemoryPiece, _Mapping]] = ..., prepared: _Optional[_Iterable[int]] = ..., entity_counts: _Optional[_Union[EntityCounts, _Mapping]] = ..., feed_counts: _Optional[_Union[FeedCounts, _Mapping]] = ..., awaiting_keys: _Optional[_Iterable[bytes]] = ..., health: _Optional[_Union[HealthReport, _Mapping]] = ..., crash: _Optional[_Union[Crash, _Mapping]] = ..., retrying: _Optional[_Union[Retrying, _Mapping]] = ...) -> None: ...

class Crash(_message.Message):
    __slots__ = ("partitions",)
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, partitions: _Optional[_Iterable[int]] = ...) -> None: ...

class Retrying(_message.Message):
    __slots__ = ("partitions",)
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, partitions: _Optional[_Iterable[int]] = ...) -> None: ...

class HealthReport(_message.Message):
    __slots__ = ("problem", "check", "took_ms")
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    CHECK_FIELD_NUMBER: _ClassVar[int]
    TOOK_MS_FIELD_NUMBER: _ClassVar[int]
    problem: str
    check: str
    took_ms: int
    def __init__(self, problem: _Optional[str] = ..., check: _Optional[str] = ..., took_ms: _Optional[int] = ...) -> None: ...

class FeedCounts(_message.Message):
    __slots__ = ("calls", "failed_calls", "failing_key_hashes", "connected")
    class ConnectedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bool
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bool] = ...) -> None: ...
    CALLS_FIELD_NUMBER: _ClassVar[int]
    FAILED_CALLS_FIELD_NUMBER: _ClassVar[int]
    FAILING_KEY_HASHES_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    calls: int
    failed_calls: int
    failing_key_hashes: _containers.RepeatedScalarFieldContainer[int]
    connected: _containers.ScalarMap[str, bool]
    def __init__(self, calls: _Optional[int] = ..., failed_calls: _Optional[int] = ..., failing_key_hashes: _Optional[_Iterable[int]] = ..., connected: _Optional[_Mapping[str, bool]] = ...) -> None: ...

class EntityCounts(_message.Message):
    __slots__ = ("turns", "commits", "repeats", "busy", "due_failures", "store_failures", "fenced", "reused_ids", "call_failures", "lost_commits", "crashes", "dropped_fields", "awake", "receipt_bytes", "due_late_seconds", "due_failing", "blocked_senders", "blocked_seconds")
    class DueFailingEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class BlockedSendersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    TURNS_FIELD_NUMBER: _ClassVar[int]
    COMMITS_FIELD_NUMBER: _ClassVar[int]
    REPEATS_FIELD_NUMBER: _ClassVar[int]
    BUSY_FIELD_NUMBER: _ClassVar[int]
    DUE_FAILURES_FIELD_NUMBER: _ClassVar[int]
    STORE_FAILURES_FIELD_NUMBER: _ClassVar[int]
    FENCED_FIELD_NUMBER: _ClassVar[int]
    REUSED_IDS_FIELD_NUMBER: _ClassVar[int]
    CALL_FAILURES_FIELD_NUMBER: _ClassVar[int]
    LOST_COMMITS_FIELD_NUMBER: _ClassVar[int]
    CRASHES_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELDS_FIELD_NUMBER: _ClassVar[int]
    AWAKE_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_BYTES_FIELD_NUMBER: _ClassVar[int]
    DUE_LATE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    DUE_FAILING_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_SENDERS_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_SECONDS_FIELD_NUMBER: _ClassVar[int]
    turns: int
    commits: int
    repeats: int
    busy: int
    due_failures: int
    store_failures: int
    fenced: int
    reused_ids: int
    call_failures: int
    lost_commits: int
    crashes: int
    dropped_fields: int
    awake: int
    receipt_bytes: int
    due_late_seconds: int
    due_failing: _containers.ScalarMap[str, int]
    blocked_senders: _containers.ScalarMap[str, int]
    blocked_seconds: int
    def __init__(self, turns: _Optional[int] = ..., commits: _Optional[int] = ..., repeats: _Optional[int] = ..., busy: _Optional[int] = ..., due_failures: _Optional[int] = ..., store_failures: _Optional[int] = ..., fenced: _Optional[int] = ..., reused_ids: _Optional[int] = ..., call_failures: _Optional[int] = ..., lost_commits: _Optional[int] = ..., crashes: _Optional[int] = ..., dropped_fields: _Optional[int] = ..., awake: _Optional[int] = ..., receipt_bytes: _Optional[int] = ..., due_late_seconds: _Optional[int] = ..., due_failing: _Optional[_Mapping[str, int]] = ..., blocked_senders: _Optional[_Mapping[str, int]] = ..., blocked_seconds: _Optional[int] = ...) -> None: ...

class MemoryPiece(_message.Message):
    __slots__ = ("partition", "epoch", "size_bytes", "offset", "data")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    partition: int
    epoch: int
    size_bytes: int
    offset: int
    data: bytes
    def __init__(self, partition: _Optional[int] = ..., epoch: _Optional[int] = ..., size_bytes: _Optional[int] = ..., offset: _Optional[int] = ..., data: _Optional[bytes] = ...) -> None: ...

class Prepare(_message.Message):
    __slots__ = ("partition", "abandoned")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    ABANDONED_FIELD_NUMBER: _ClassVar[int]
    partition: int
    abandoned: bool
    def __init__(self, partition: _Optional[int] = ..., abandoned: _Optional[bool] = ...) -> None: ...

class Busy(_message.Message):
    __slots__ = ("partition",)
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    partition: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, partition: _Optional[_Iterable[int]] = ...) -> None: ...

class Load(_message.Message):
    __slots__ = ("partition", "seconds", "charges")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    CHARGES_FIELD_NUMBER: _ClassVar[int]
    partition: _containers.RepeatedScalarFieldContainer[int]
    seconds: _containers.RepeatedScalarFieldContainer[float]
    charges: _containers.RepeatedScalarFieldContainer[float]
    def __init__(self, partition: _Optional[_Iterable[int]] = ..., seconds: _Optional[_Iterable[float]] = ..., charges: _Optional[_Iterable[float]] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("protocol_version", "name", "credits", "partition_credits", "follows_splits", "item_sets", "key_order", "shared_methods", "holds_messages", "memory_format", "prepares", "entity_versions", "checks_health", "has_background_work")
    class EntityVersionsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    PROTOCOL_VERSION_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CREDITS_FIELD_NUMBER: _ClassVar[int]
    PARTITION_CREDITS_FIELD_NUMBER: _ClassVar[int]
    FOLLOWS_SPLITS_FIELD_NUMBER: _ClassVar[int]
    ITEM_SETS_FIELD_NUMBER: _ClassVar[int]
    KEY_ORDER_FIELD_NUMBER: _ClassVar[int]
    SHARED_METHODS_FIELD_NUMBER: _ClassVar[int]
    HOLDS_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    MEMORY_FORMAT_FIELD_NUMBER: _ClassVar[int]
    PREPARES_FIELD_NUMBER: _ClassVar[int]
    ENTITY_VERSIONS_FIELD_NUMBER: _ClassVar[int]
    CHECKS_HEALTH_FIELD_NUMBER: _ClassVar[int]
    HAS_BACKGROUND_WORK_FIELD_NUMBER: _ClassVar[int]
    protocol_version: int
    name: str
    credits: int
    partition_credits: int
    follows_splits: bool
    item_sets: ItemSets
    key_order: bool
    shared_methods: _containers.RepeatedScalarFieldContainer[str]
    holds_messages: bool
    memory_format: str
    prepares: bool
    entity_versions: _containers.ScalarMap[str, int]
    checks_health: bool
    has_background_work: bool
    def __init__(self, protocol_version: _Optional[int] = ..., name: _Optional[str] = ..., credits: _Optional[int] = ..., partition_credits: _Optional[int] = ..., follows_splits: _Optional[bool] = ..., item_sets: _Optional[_Union[ItemSets, _Mapping]] = ..., key_order: _Optional[bool] = ..., shared_methods: _Optional[_Iterable[str]] = ..., holds_messages: _Optional[bool] = ..., memory_format: _Optional[str] = ..., prepares: _Optional[bool] = ..., entity_versions: _Optional[_Mapping[str, int]] = ..., checks_health: _Optional[bool] = ..., has_background_work: _Optional[bool] = ...) -> None: ...

class Started(_message.Message):
    __slots__ = ("partition", "epoch")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    partition: int
    epoch: int
    def __init__(self, partition: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class Released(_message.Message):
    __slots__ = ("partition", "epoch", "error")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    partition: int
    epoch: int
    error: str
    def __init__(self, partition: _Optional[int] = ..., epoch: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...

class Results(_message.Message):
    __slots__ = ("id", "payload", "errors", "chunks")
    ID_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    ERRORS_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    id: _containers.RepeatedScalarFieldContainer[int]
    payload: _containers.RepeatedScalarFieldContainer[bytes]
    errors: _containers.RepeatedCompositeFieldContainer[_errors_pb2.ItemError]
    chunks: Chunks
    def __init__(self, id: _Optional[_Iterable[int]] = ..., payload: _Optional[_Iterable[bytes]] = ..., errors: _Optional[_Iterable[_Union[_errors_pb2.ItemError, _Mapping]]] = ..., chunks: _Optional[_Union[Chunks, _Mapping]] = ...) -> None: ...

class SidecarFrame(_message.Message):
    __slots__ = ("welcome", "lease", "assign", "deliver", "cancel", "revoke", "closed", "closed_reason", "memory", "prepare")
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    ASSIGN_FIELD_NUMBER: _ClassVar[int]
    DELIVER_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    REVOKE_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    CLOSED_REASON_FIELD_NUMBER: _ClassVar[int]
    MEMORY_FIELD_NUMBER: _ClassVar[int]
    PREPARE_FIELD_NUMBER: _ClassVar[int]
    welcome: Welcome
    lease: Lease
    assign: _containers.RepeatedCompositeFieldContainer[Assign]
    deliver: Deliver
    cancel: _containers.RepeatedCompositeFieldContainer[Cancel]
    revoke: _containers.RepeatedCompositeFieldContainer[Revoke]
    closed: str
    closed_reason: _errors_pb2.Reason
    memory: MemoryPiece
    prepare: _containers.RepeatedCompositeFieldContainer[Prepare]
    def __init__(self, welcome: _Optional[_Union[Welcome, _Mapping]] = ..., lease: _Optional[_Union[Lease, _Mapping]] = ..., assign: _Optional[_Iterable[_Union[Assign, _Mapping]]] = ..., deliver: _Optional[_Union[Deliver, _Mapping]] = ..., cancel: _Optional[_Iterable[_Union[Cancel, _Mapping]]] = ..., revoke: _Optional[_Iterable[_Union[Revoke, _Mapping]]] = ..., closed: _Optional[str] = ..., closed_reason: _Optional[_Union[_errors_pb2.Reason, str]] = ..., memory: _Optional[_Union[MemoryPiece, _Mapping]] = ..., prepare: _Optional[_Iterable[_Union[Prepare, _Mapping]]] = ...) -> None: ...

class Lease(_message.Message):
    __slots__ = ("until_boottime_ms", "written_boottime_ms", "shared_calls_only", "keeps_suspects")
    UNTIL_BOOTTIME_MS_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_BOOTTIME_MS_FIELD_NUMBER: _ClassVar[int]
    SHARED_CALLS_ONLY_FIELD_NUMBER: _ClassVar[int]
    KEEPS_SUSPECTS_FIELD_NUMBER: _ClassVar[int]
    until_boottime_ms: int
    written_boottime_ms: int
    shared_calls_only: bool
    keeps_suspects: bool
    def __init__(self, until_boottime_ms: _Optional[int] = ..., written_boottime_ms: _Optional[int] = ..., shared_calls_only: _Optional[bool] = ..., keeps_suspects: _Optional[bool] = ...) -> None: ...

class Assign(_message.Message):
    __slots__ = ("partition", "epoch", "partitions", "former_partitions", "ancestors", "memory_follows")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FORMER_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    ANCESTORS_FIELD_NUMBER: _ClassVar[int]
    MEMORY_FOLLOWS_FIELD_NUMBER: _ClassVar[int]
    partition: int
    epoch: int
    partitions: int
    former_partitions: _containers.RepeatedScalarFieldContainer[int]
    ancestors: _containers.RepeatedCompositeFieldContainer[Ancestor]
    memory_follows: bool
    def __init__(self, partition: _Optional[int] = ..., epoch: _Optional[int] = ..., partitions: _Optional[int] = ..., former_partitions: _Optional[_Iterable[int]] = ..., ancestors: _Optional[_Iterable[_Union[Ancestor, _Mapping]]] = ..., memory_follows: _Optional[bool] = ...) -> None: ...

class Ancestor(_message.Message):
    __slots__ = ("partition", "epoch", "partitions")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    partition: int
    epoch: int
    partitions: int
    def __init__(self, partition: _Optional[int] = ..., epoch: _Optional[int] = ..., partitions: _Optional[int] = ...) -> None: ...

class Revoke(_message.Message):
    __slots__ = ("partition", "epoch", "within_ms")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    WITHIN_MS_FIELD_NUMBER: _ClassVar[int]
    partition: int
    epoch: int
    within_ms: int
    def __init__(self, partition: _Optional[int] = ..., epoch: _Optional[int] = ..., within_ms: _Optional[int] = ...) -> None: ...

class Cancel(_message.Message):
    __slots__ = ("partition", "epoch")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    partition: int
    epoch: int
    def __init__(self, partition: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class Deliver(_message.Message):
    __slots__ = ("id", "partition", "epoch", "key", "payload", "timeout_ms", "headers_at", "headers", "streams")
    ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    HEADERS_AT_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    id: _containers.RepeatedScalarFieldContainer[int]
    partition: _containers.RepeatedScalarFieldContainer[int]
    epoch: _containers.RepeatedScalarFieldContainer[int]
    key: _containers.RepeatedScalarFieldContainer[bytes]
    payload: _containers.RepeatedScalarFieldContainer[bytes]
    timeout_ms: _containers.RepeatedScalarFieldContainer[int]
    headers_at: _containers.RepeatedScalarFieldContainer[int]
    headers: _containers.RepeatedScalarFieldContainer[bytes]
    streams: Streams
    def __init__(self, id: _Optional[_Iterable[int]] = ..., partition: _Optional[_Iterable[int]] = ..., epoch: _Optional[_Iterable[int]] = ..., key: _Optional[_Iterable[bytes]] = ..., payload: _Optional[_Iterable[bytes]] = ..., timeout_ms: _Optional[_Iterable[int]] = ..., headers_at: _Optional[_Iterable[int]] = ..., headers: _Optional[_Iterable[bytes]] = ..., streams: _Optional[_Union[Streams, _Mapping]] = ...) -> None: ...
