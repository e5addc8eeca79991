// Deposits money with generated gRPC stubs. Usage: java DepositExample TARGET SERVICE_CONFIG ORDER

import com.google.gson.Gson;
import com.google.gson.reflect.TypeToken;
import com.google.protobuf.Any;
import com.google.protobuf.Timestamp;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import writ.account.v1.Balance;
import writ.account.v1.Deposit;
import writ.v1.EntityRef;
import writ.v1.EntityServiceGrpc;
import writ.v1.SubmitRequest;
import writ.v1.SubmitResponse;

public class DepositExample {
  // [START client]
  static ManagedChannel connect(String target, String serviceConfig) {
    return Grpc.newChannelBuilder(target, InsecureChannelCredentials.create())
        .defaultServiceConfig(new Gson().fromJson(serviceConfig, new TypeToken<Map<String, ?>>() {}))
        .keepAliveTime(10, TimeUnit.SECONDS)
        .keepAliveTimeout(2, TimeUnit.SECONDS)
        .keepAliveWithoutCalls(true)
        .maxInboundMessageSize(16 << 20)
        .perRpcBufferLimit(16 << 20)
        .build();
  }

  // If retries may come after a day, store firstAttempt with the order.
  static void deposit(ManagedChannel channel, String order, Instant firstAttempt) throws IOException {
    SubmitRequest request = SubmitRequest.newBuilder()
        .setEntity(EntityRef.newBuilder().setKind("account").setId("alice"))
        .setIdempotencyKey(order)
        .setIssuedAt(Timestamp.newBuilder().setSeconds(firstAttempt.getEpochSecond()).setNanos(firstAttempt.getNano()))
        .setCommand(Any.pack(Deposit.newBuilder().setAmountMinor(500).setCurrency("EUR").build()))
        .build();
    SubmitResponse response = EntityServiceGrpc.newBlockingStub(channel).submit(request);
    Balance balance = response.getReply().unpack(Balance.class);
    System.out.println((response.getReplayed() ? "replayed: " : "executed: ") + balance.getAmountMinor());
  }
  // [END client]

  public static void main(String[] args) throws IOException {
    ManagedChannel channel = connect(args[0], Files.readString(Path.of(args[1])));
    try {
      deposit(channel, args[2], Instant.now());
    } finally {
      channel.shutdownNow();
    }
  }
}
