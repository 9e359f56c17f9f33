"""Connection limits of the sidecar's APIs.

An SDK application has one gRPC connection for calls, and up to three socket streams per client. The
gRPC limit is the higher one, so that excess clients are refused at the stream, which can report a
reason. gRPC can only close the connection.
"""

import msgspec

STREAMS_MAX = 1_024


class Connections(msgspec.Struct, frozen=True):
    """Connection limits of one process. A gRPC server counts each of its addresses separately."""

    client_streams: int = STREAMS_MAX
    client_calls: int = 2 * STREAMS_MAX
    peer_streams: int = STREAMS_MAX
    peer_calls: int = 1_024
    admin_calls: int = 256

    @classmethod
    def sharing(
        cls, files: int, client_streams_max: int, *, files_per_call: int = 1
    ) -> Connections:
        """Return limits that fit into `files` descriptors; `client_streams_max` caps clients.

        `files_per_call` is the number of descriptors that one remote gRPC connection uses.
        """
        most = cls(client_streams=client_streams_max, client_calls=2 * client_streams_max)
        return cls(
            client_streams=min(most.client_streams, files * 36 // 100),
            client_calls=min(most.client_calls, files * 48 // 100),
            peer_streams=min(most.peer_streams, files * 8 // 100),
            peer_calls=min(most.peer_calls, files * 5 // 100 // files_per_call),
            admin_calls=min(most.admin_calls, files * 3 // 100 // files_per_call),
        )
