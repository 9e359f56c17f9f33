package accounts;

import static java.util.concurrent.TimeUnit.SECONDS;

import accounts.Outcome.Kind;
import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import io.grpc.ConnectivityState;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import parti.v1.App.Headers;
import parti.v1.App.SendRequest;
import parti.v1.Errors.ErrorDetail;
import parti.v1.Errors.Executed;
import parti.v1.RouterGrpc;

/** Sends plain messages through the sidecar of its own pod. All threads can share one instance. */
final class MessageSender implements AutoCloseable {
  private final ManagedChannel channel;

  MessageSender(String address) {
    channel = Grpc.newChannelBuilder(address, InsecureChannelCredentials.create())
        .keepAliveTime(10, SECONDS)
        .keepAliveTimeout(3, SECONDS)
        .maxInboundMessageSize(16 << 20)
        .proxyDetector(target -> null)
        .build();
  }

  /** Adds to an account. */
  Outcome add(String account, long amount) {
    if (channel.getState(false) == ConnectivityState.TRANSIENT_FAILURE) {
      channel.resetConnectBackoff(); // otherwise gRPC waits up to two minutes before it reconnects
    }
    var request = SendRequest.newBuilder()
        .setKey(ByteString.copyFromUtf8(account))
        .setHeaders(Headers.newBuilder().putValues("content-type", "application/json"))
        .setPayload(ByteString.copyFromUtf8("{\"amount\": " + amount + "}"))
        .build();
    var router = RouterGrpc.newBlockingStub(channel).withWaitForReady().withDeadlineAfter(30, SECONDS);
    try {
      return new Outcome(Kind.OK, router.send(request).getPayload().toStringUtf8());
    } catch (StatusRuntimeException error) {
      var detail = detailOf(error);
      // A missing detail also reads as EXECUTED_NO, so only getNotExecuted proves that nothing ran.
      var kind = detail.getNotExecuted() ? Kind.NOT_EXECUTED
          : detail.getExecuted() == Executed.EXECUTED_YES ? Kind.FAILED : Kind.UNKNOWN;
      return new Outcome(kind, detail.getMessage().isEmpty() ? error.getMessage() : detail.getMessage());
    }
  }

  /** Returns parti's detail of an error, which is empty if the error comes from gRPC itself. */
  private static ErrorDetail detailOf(StatusRuntimeException error) {
    var status = StatusProto.fromStatusAndTrailers(error.getStatus(), error.getTrailers());
    try {
      for (var packed : status.getDetailsList()) {
        if (packed.is(ErrorDetail.class)) {
          return packed.unpack(ErrorDetail.class);
        }
      }
    } catch (InvalidProtocolBufferException unreadable) {
      error.addSuppressed(unreadable);
    }
    return ErrorDetail.getDefaultInstance();
  }

  @Override
  public void close() {
    channel.shutdown();
  }
}
